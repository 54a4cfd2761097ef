"""Workers of Celery and RQ on Quorate's connections, while nodes fail.

A test is skipped unless its packages are installed.
"""

import importlib.util
import pickle
import threading
from datetime import timedelta

import pytest
import redis
from tests.client.test_quorate_redis import killed_in_turn
from tests.integration.job_workers import (
    awaiting_results,
    celery_jobs,
    check_each_ran_once,
    jobs_module,
    worker,
)
from tests.integration.lossy_proxy import losing_reply
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.filterwarnings("ignore")]

JOBS = 300

RQ_JOBS = """
import rq

def work(number):
    rq.get_current_job().connection.rpush("done", number)
"""


@pytest.mark.soak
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


@pytest.mark.soak
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "eventlet"])
def test_celery(start_cluster, tmp_path, monkeypatch, pool):
    pytest.importorskip("celery")
    if pool in ("gevent", "eventlet") and importlib.util.find_spec(pool) is None:
        pytest.skip(f"{pool} is not installed")
    cluster = start_cluster()
    jobs = celery_jobs(tmp_path, monkeypatch, f"{pool}_jobs", cluster.servers)
    options = ["--concurrency=2", "-P", pool]
    with (
        awaiting_results(jobs.app),
        jobs.store,
        worker(tmp_path, "celery", "-A", f"{pool}_jobs", "worker", *options),
    ):
        eventually(jobs.app.control.ping, "the worker has started")
        with killed_in_turn(cluster):
            for first in range(0, JOBS, 3):
                results = {n: jobs.work.delay(n) for n in range(first, first + 3)}
                assert all(result.get(HANG_S) == n for n, result in results.items())
        check_each_ran_once(jobs.store, JOBS)
        eventually(jobs.app.control.ping, "the worker still listens to commands")


def test_pop_that_kombu_drops_is_put_back(start_cluster, tmp_path, monkeypatch):
    """kombu disconnects when a `BRPOP` is late. Its task was given up ten seconds after that."""
    pytest.importorskip("kombu", minversion="5.7")
    cluster = start_cluster(nodes=1)
    log, restored = tmp_path / "log", threading.Event()
    log.touch()
    # Any other command would block the worker's loop before it notices the late reply.
    settings = {
        "broker_transport_options": {"ack_emulation": False, "health_check_interval": 0.5},
        "worker_enable_remote_control": False,
    }
    options = [f"--without-{each}" for each in ("gossip", "heartbeat", "mingle")]
    options += ["--concurrency=1", f"--logfile={log}"]
    with losing_reply(cluster.address(1), b"QUORATE.ATTEMPT", restored=restored) as port:
        jobs = celery_jobs(tmp_path, monkeypatch, "late_jobs", [f"127.0.0.1:{port}"], **settings)
        jobs.work.apply_async([0], ignore_result=True)
        with jobs.store, worker(tmp_path, "celery", "-A", "late_jobs", "worker", *options):
            eventually(lambda: "a cancelled pop" in log.read_text(), "the caller has left its pop")
            assert "dropping stale connection" in log.read_text()
            restored.set()
            check_each_ran_once(jobs.store, 1)


def test_spawn_worker_writes_once(start_cluster, tmp_path, monkeypatch):
    """It writes the pool's options into the source of a process, which had a syntax error."""
    rq = pytest.importorskip("rq")
    cluster = start_cluster(nodes=1)
    jobs = jobs_module(tmp_path, monkeypatch, "spawned_jobs", RQ_JOBS)
    with cluster.redis(1) as store, losing_reply(cluster.address(1), b"\ndone\r") as port:
        job = rq.Queue(connection=store).enqueue(jobs.work, 0)
        url = f"redis://127.0.0.1:{port},{cluster.servers[0]}/0"
        options = ["--connection-class=quorate.Redis", "--worker-class=rq.SpawnWorker"]
        with worker(tmp_path, "rq.cli", "worker", f"--url={url}", *options):
            eventually(lambda: job.is_finished or job.is_failed, "the job has ended")
        assert store.lrange("done", 0, -1) == [b"0"]


@pytest.mark.parametrize("client_class", [quorate.Redis, redis.Redis])
def test_rq_rebuilds_a_pool(one_node, client_class):
    """As its scheduler and its pool of workers do."""
    parse = pytest.importorskip("rq.connections").parse_connection
    first = quorate.Redis(host=one_node.servers[0], db=3)
    assert parse(first) == parse(first)  # registries compare these
    _, connection_class, options = pickle.loads(pickle.dumps(parse(first)))
    pool = redis.ConnectionPool(connection_class=connection_class, **options)
    assert client_class(connection_pool=pool).client_info()["db"] == 3
    pool.disconnect()
