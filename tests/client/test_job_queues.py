"""Workers of Celery and RQ on Quorate's connections, while the nodes are killed in turn.

A test is skipped unless its packages are installed.
"""

import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
from collections import Counter
from datetime import timedelta

import pytest
from tests.client.test_quorate_redis import killed_in_turn
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.soak, pytest.mark.filterwarnings("ignore")]

JOBS = 300

RQ_JOBS = """
import rq

def work(number):
    rq.get_current_job().connection.rpush("done", number)
"""
CELERY_JOBS = """
import celery, quorate

app = celery.Celery()
app.conf.broker_transport = "quorate.celery:Transport"
app.conf.broker_url = {urls!r}
app.conf.result_backend = "quorate.celery:Backend+" + {urls!r}
store = quorate.Redis(host={hosts!r})

@app.task
def work(number):
    store.rpush("done", number)
    return number
"""


@contextlib.contextmanager
def worker(directory, *arguments):
    command = [sys.executable, "-m", *arguments]
    with subprocess.Popen(command, cwd=directory, start_new_session=True) as process:
        try:
            yield
            assert process.poll() is None
            process.terminate()
            assert process.wait(HANG_S) == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # its children too


def jobs_module(directory, monkeypatch, name, source):
    (directory / f"{name}.py").write_text(source)
    monkeypatch.syspath_prepend(os.fspath(directory))
    return importlib.import_module(name)


def check_each_ran_once(store):
    for count in range(JOBS):
        eventually(lambda count=count: store.llen("done") > count, f"more than {count} jobs ran")
    assert Counter(map(int, store.lrange("done", 0, -1))) == Counter(range(JOBS))


@pytest.mark.parametrize("queues", [["default"], ["default", "other"]], ids=["BLMOVE", "BLPOP"])
def test_rq(start_cluster, tmp_path, monkeypatch, queues):
    rq = pytest.importorskip("rq")
    cluster = start_cluster()
    url = f"redis://{','.join(cluster.servers)}/0"
    jobs = jobs_module(tmp_path, monkeypatch, "rq_jobs", RQ_JOBS)
    options = ["--connection-class=quorate.Redis", f"--url={url}", "--with-scheduler", "--quiet"]
    with (
        quorate.Redis.from_url(url) as store,
        worker(tmp_path, "rq.cli", "worker", *options, *queues),
    ):
        eventually(lambda: rq.Worker.count(store), "the worker has started")
        with killed_in_turn(cluster):
            queue = rq.Queue(connection=store)
            queue.enqueue_in(timedelta(seconds=1), jobs.work, 0)
            for number in range(1, JOBS):
                queue.enqueue(jobs.work, number)
            check_each_ran_once(store)


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "eventlet"])
def test_celery(start_cluster, tmp_path, monkeypatch, pool):
    pytest.importorskip("celery")
    if pool in ("gevent", "eventlet") and importlib.util.find_spec(pool) is None:
        pytest.skip(f"{pool} is not installed")
    cluster = start_cluster()
    urls, hosts = (
        ";".join(f"redis://{each}/1" for each in cluster.servers),
        ",".join(cluster.servers),
    )
    source = CELERY_JOBS.format(urls=urls, hosts=hosts)
    jobs = jobs_module(tmp_path, monkeypatch, f"{pool}_jobs", source)
    options = ["--concurrency=2", "-P", pool]
    with jobs.store, worker(tmp_path, "celery", "-A", f"{pool}_jobs", "worker", *options):
        eventually(jobs.app.control.ping, "the worker has started")
        with killed_in_turn(cluster):
            for first in range(0, JOBS, 3):
                results = {n: jobs.work.delay(n) for n in range(first, first + 3)}
                assert all(result.get(HANG_S) == n for n, result in results.items())
        check_each_ran_once(jobs.store)
        eventually(jobs.app.control.ping, "the worker still listens to commands")
