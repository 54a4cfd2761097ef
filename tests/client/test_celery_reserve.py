"""In a full cluster, accepted work runs or fails visibly, and new work cannot use the reserve."""

import contextlib
import itertools
import subprocess
import sys

import celery
import pytest
import redis
from celery.exceptions import BackendStoreError, ChordError
from kombu.exceptions import OperationalError
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import eventually

from quorate.celery import reserve

pytestmark = [pytest.mark.processes, pytest.mark.long]

# A worker changes Celery's global state, so this needs a process of its own.
PRODUCER = """
import sys, celery, kombu.exceptions, quorate.celery

app = celery.Celery(broker=sys.argv[1])
app.conf.broker_transport = "quorate.celery:Transport"
for role in ("application", "worker"):
    if role == "worker":
        worker = app.WorkController(pool="solo")
    for retries in (0, 1):
        try:
            app.send_task("work", retries=retries, retry=False)
        except kombu.exceptions.OperationalError as error:
            assert "maxmemory" in str(error), error
        else:
            print(role, retries)
"""


@pytest.fixture(autouse=True)
def _empty_cluster(one_node):
    with one_node.redis(1) as store:
        store.flushall()
        store.config_set("maxmemory", 2**28)


def test_of_direct_sends_only_a_retry_from_a_worker_uses_the_reserve(one_node):
    with one_node.redis(1) as store:
        store.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")  # declares the queue
        store.set("ballast", bytes(2**21))
        store.config_set("maxmemory", 2**20)
        producer = [sys.executable, "-c", PRODUCER, f"redis://{one_node.servers[0]}"]
        assert subprocess.check_output(producer, text=True).splitlines() == ["worker 1"]
        assert store.llen("celery") == 1


TASKS = """
@app.task(name="make")
def make(size):
    return "x" * size

@app.task(name="count")
def count(items):
    return len(items)

@app.task(name="fail")
def fail(size):
    raise ValueError("x" * size)

@app.task(name="note")
def note(_, name):
    record("end", name)

@app.task(name="errback")
def errback(_):  # Celery 5.6 would call it directly if it had more parameters
    record("end", "errback")

@app.task(name="fan_out", bind=True)
def fan_out(task):
    return task.replace(celery.group(make.s(1), make.s(2)))

@app.task(name="produce")
def produce():
    make.s(1).delay()
"""
HUGE = 9_000_000  # larger than the reserve


def outcome_of(result):
    """Returns the value, or the class of the error, without asking the task's parents."""
    alone = result.app.AsyncResult(result.id)
    eventually(alone.ready, "the task has ended")
    return alone.result if alone.successful() else type(alone.result)


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_accepted_work_ends_visibly(one_node, tmp_path, pool):
    """Chains and chords stayed `PENDING` for ever, because their workers got `OOM`."""
    with (
        Fleet(tmp_path, one_node.servers, global_keyprefix="p:") as fleet,
        one_node.redis(1) as store,
    ):

        def task(name, *arguments):
            return fleet.app.signature(name, arguments)

        def pair(size):
            return celery.group(task("make", size), task("make", 1), app=fleet.app)

        ignored = task("make", 1).set(immutable=True)
        expected = [
            (task("make", 3) | task("count"), 3),
            (task("make", 5000) | task("count"), 5000),
            (pair(1) | task("count"), 2),
            (task("make", 1) | celery.group(task("count"), task("count")) | task("count"), 2),
            (task("fan_out") | task("count"), 2),
            (task("make", 1).set(link=task("note", "link")), "x"),
            (task("fail", 1).set(link_error=task("errback")), ValueError),
            (task("fail", 1) | task("count"), ValueError),
            (task("make", 5000), BackendStoreError),
            (task("fail", 5000), BackendStoreError),
            (pair(HUGE) | task("count"), ChordError),
            (task("make", HUGE) | task("count"), OperationalError),
            (task("make", HUGE) | task("count") | ignored, OperationalError),
            (
                celery.chord([task("make", HUGE) | task("count"), ignored], task("count")),
                ChordError,
            ),
            (task("grow", "retry"), OperationalError),
            (task("produce"), OperationalError),
        ]
        results = [work.delay() for work, _ in expected]
        store.set("ballast", bytes(2**21))
        store.config_set("maxmemory", 2**20)
        fleet.ready_worker(f"--pool={pool}", prelude=TASKS, task_acks_late=False)
        assert [*map(outcome_of, results)] == [outcome for _, outcome in expected]
        fleet.wait_for("end", "link", "errback")
        eventually(lambda: not store.exists("p:celery", "p:unacked"), "no task is left")
        with pytest.raises(OperationalError, match="maxmemory"):
            task("make", 1).apply_async(retry=False)


def test_exhausted_share_leaves_room_for_takes_and_locks(one_node, tmp_path):
    with Fleet(tmp_path, one_node.servers) as fleet, one_node.redis(1) as store:
        for number in range(20):
            fleet.send("work", number)
        store.set("ballast", bytes(2**21))
        store.config_set("maxmemory", 2**20)
        backend, keys = fleet.app.backend, map(str, itertools.count())
        for size in (2**16, 2**12, 2**6):  # ever smaller states, until not even these fit
            with reserve.allowed(), contextlib.suppress(redis.exceptions.OutOfMemoryError):
                while True:
                    backend.set(backend.get_key_for_task(next(keys)), bytes(size))
        assert store.dbsize() > 50
        assert store.lock("lock", timeout=60).acquire(blocking=False)
        fleet.start_worker(task_acks_late=False)
        fleet.wait_for("end", *range(20))
        eventually(lambda: not store.exists("celery", "unacked"), "no task is left")
