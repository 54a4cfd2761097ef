"""Workers of Celery and RQ on Quorate's connections, while the nodes are killed in turn.

A test is skipped unless its packages are installed.
"""

import importlib.util
from datetime import timedelta

import pytest
from tests.client.test_quorate_redis import killed_in_turn
from tests.integration.job_workers import celery_jobs, check_each_ran_once, jobs_module, worker
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.soak, pytest.mark.filterwarnings("ignore")]

JOBS = 300

RQ_JOBS = """
import rq

def work(number):
    rq.get_current_job().connection.rpush("done", number)
"""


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
            check_each_ran_once(store, JOBS)


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "eventlet"])
def test_celery(start_cluster, tmp_path, monkeypatch, pool):
    pytest.importorskip("celery")
    if pool in ("gevent", "eventlet") and importlib.util.find_spec(pool) is None:
        pytest.skip(f"{pool} is not installed")
    cluster = start_cluster()
    jobs = celery_jobs(tmp_path, monkeypatch, f"{pool}_jobs", cluster.servers)
    options = ["--concurrency=2", "-P", pool]
    with jobs.store, worker(tmp_path, "celery", "-A", f"{pool}_jobs", "worker", *options):
        eventually(jobs.app.control.ping, "the worker has started")
        with killed_in_turn(cluster):
            for first in range(0, JOBS, 3):
                results = {n: jobs.work.delay(n) for n in range(first, first + 3)}
                assert all(result.get(HANG_S) == n for n, result in results.items())
        check_each_ran_once(jobs.store, JOBS)
        eventually(jobs.app.control.ping, "the worker still listens to commands")
