"""A started task without `acks_late` never starts again by itself, and never vanishes."""

import json
import signal

import celery
import pytest
from celery.exceptions import ChordError, InvalidTaskError, WorkerLostError
from tests.client.test_celery_large_tasks import MIB, pad_newest
from tests.client.test_celery_leases import Consumer
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually

from quorate.celery.unacked import MAX_DEAD_LETTERS

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.lowest_versions,
]

EARLY = {"task_acks_late": False}
POOLS = [
    "prefork",
    "threads",
    *(pytest.param(p, marks=pytest.mark.soak) for p in ("gevent", "solo")),
]


@pytest.fixture
def node(start_cluster):
    return start_cluster(nodes=1)


@pytest.fixture
def store(node):
    with node.redis(1) as client:
        yield client


@pytest.fixture
def fleet(node, tmp_path):
    with Fleet(tmp_path, node.servers, visibility_timeout=3) as workers:
        yield workers


@pytest.mark.parametrize("pool", POOLS)
def test_task_of_a_killed_worker_fails_and_can_be_requeued(fleet, store, pool):
    result = fleet.app.send_task("block", ["lost"], retries=1)
    fleet.app.backend.mark_as_retry(result.id, ValueError())  # by its previous run
    doomed = fleet.start_worker(f"--pool={pool}", **EARLY)
    fleet.wait_for("start", "lost")
    fleet.kill(doomed)
    fleet.start_worker(f"--pool={pool}")  # `acks_late` comes too late for this task
    eventually(lambda: store.exists("unacked_dead:celery"), "the dead letter")
    assert isinstance(result.get(HANG_S, propagate=False), WorkerLostError)
    assert fleet.starts() == {"lost": 1}
    fleet.unblock("lost")
    store.lmove("unacked_dead:celery", "celery", "RIGHT", "LEFT")
    fleet.wait_for("end", "lost")


def test_chains_and_chords_fail_even_if_a_stock_worker_redelivers(node, fleet, store):
    def task(name, *arguments):
        return fleet.app.signature(name, arguments)

    chain = (task("block", "link") | task("work")).delay()
    chord = celery.chord([task("work", "done"), task("block", "part")], app=fleet.app)(task("join"))
    doomed = fleet.start_worker(**EARLY)
    fleet.wait_for("start", "link", "part")
    eventually(lambda: store.hlen("unacked") == 2, "the removal of the finished task")
    fleet.kill(doomed)
    with Consumer(node.servers[0], transport="redis") as stock:
        for tag in store.hkeys("unacked"):
            stock.broker.default_channel.qos.restore_by_tag(tag)
    assert not store.exists("celery", "unacked")
    fleet.start_worker(**EARLY)
    assert isinstance(chain.get(HANG_S, propagate=False), WorkerLostError)
    assert isinstance(chord.get(HANG_S, propagate=False), ChordError)
    assert fleet.starts() == {"link": 1, "part": 1, "done": 1}


def test_task_that_has_stored_its_result_keeps_it(fleet, store):
    result = fleet.app.send_task("block", ["finished"])
    doomed = fleet.start_worker(**EARLY)
    fleet.wait_for("start", "finished")
    fleet.kill(doomed)
    fleet.app.backend.mark_as_done(result.id, "stored")
    fleet.start_worker(**EARLY)
    lists = ("unacked", "celery\x06\x16-lost", "unacked_dead:celery")
    eventually(lambda: not store.exists(*lists), "no task is left")
    assert (result.get(HANG_S), fleet.starts()) == ("stored", {"finished": 1})


def test_lost_task_is_not_reported_as_expired(fleet, store):
    """`REVOKED` would tell the caller that the task has never started."""
    result = fleet.app.send_task("work", ["expired"], expires=-1)
    store.lmove("celery", "celery\x06\x16-lost")  # as after its worker's death
    fleet.start_worker(**EARLY)
    assert isinstance(result.get(HANG_S, propagate=False), WorkerLostError)
    assert not fleet.starts()


def test_lost_task_that_has_sent_its_retry_is_not_reported(fleet, store):
    result = fleet.app.send_task("work", ["retried"])
    fleet.app.backend.mark_as_retry(result.id, KeyError("again"), "a traceback")
    store.lmove("celery", "celery\x06\x16-lost")
    fleet.start_worker(**EARLY)
    eventually(lambda: not store.exists("unacked", "celery\x06\x16-lost"), "the task is settled")
    assert (result.state, store.exists("unacked_dead:celery")) == ("RETRY", 0)


def test_task_that_is_cut_short_fails(fleet):
    cancelled, stopped = fleet.app.send_task("end", ["cancel"]), fleet.app.send_task("block", ["a"])
    worker = fleet.start_worker("--pool=threads", "--concurrency=1", **EARLY)
    fleet.wait_for("start", "a")
    assert isinstance(cancelled.get(HANG_S, propagate=False), WorkerLostError)
    fleet.unblock("a")
    assert stopped.get(HANG_S) == "a"
    fleet.kill(worker)

    stopped, worker = fleet.app.send_task("block", ["b"]), fleet.start_worker(**EARLY)
    fleet.wait_for("start", "b")
    assert fleet.app.control.ping(limit=1, timeout=HANG_S)  # now the worker knows of the start
    worker.send_signal(signal.SIGQUIT)
    worker.wait(HANG_S)
    fleet.start_worker(**EARLY)
    assert isinstance(stopped.get(HANG_S, propagate=False), WorkerLostError)
    assert fleet.starts() == {"cancel": 1, "a": 1, "b": 1}


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_task_whose_record_is_gone_does_not_start(node, tmp_path, store, pool):
    with Fleet(tmp_path, node.servers) as fleet:  # no renewal is due, so only the mark can notice
        fleet.send("block", "first")
        fleet.start_worker(f"--pool={pool}", "--concurrency=1", **EARLY)
        fleet.wait_for("start", "first")
        (running,) = store.hkeys("unacked")
        fleet.send("work", "redelivered")
        store.hdel("unacked", *eventually(lambda: {*store.hkeys("unacked")} - {running}, "a take"))
        fleet.send("work", "last")
        fleet.unblock("first")
        fleet.wait_for("end", "last")
        assert fleet.starts() == {"first": 1, "last": 1}


# The main process has not yet read that a child has started its task.
UNREPORTED = "celery.worker.request.Request.on_accepted = lambda *_: None"
RESTART = """
import celery.worker.control

@celery.worker.control.control_command()
def restart(state):
    state.consumer.hub.call_later(0, lambda: state.consumer.hub.on_tick.add(disconnect))

def disconnect(errors=[ConnectionResetError()]):
    if errors:
        raise errors.pop()
"""


def test_restart_does_not_requeue_a_task_whose_start_is_unreported(fleet):
    result = fleet.app.send_task("block", ["a"])
    fleet.ready_worker(prelude=UNREPORTED + RESTART, **EARLY)
    fleet.wait_for("start", "a")
    fleet.app.control.broadcast("restart")
    eventually(lambda: result.ready() or fleet.starts()["a"] > 1, "an outcome")
    assert (type(result.result), fleet.starts()) == (WorkerLostError, {"a": 1})


def test_task_that_is_too_large_for_its_mark_cannot_start_twice(fleet, store):
    fleet.send("block", "large")
    pad_newest(store, "celery", 11 * MIB)
    store.config_set("maxmemory", "16mb")
    fleet.start_worker(prelude=UNREPORTED, **EARLY)
    fleet.wait_for("start", "large")
    assert not store.exists("celery", "unacked")


def test_task_that_celery_would_drop_in_silence_fails(fleet, store):
    malformed = fleet.app.send_task("work", ["malformed"])
    store.lpush("celery", json.dumps(json.loads(store.lpop("celery")) | {"body": "a"}))
    disallowed = fleet.app.send_task("work", ["disallowed"], serializer="pickle")
    unhandled = fleet.app.send_task("end", ["lost"])  # its `on_failure` raises an exception
    fleet.start_worker(worker_lost_wait=0.1, **EARLY)
    eventually(lambda: store.llen("unacked_dead:celery") == 2, "the dead letters")
    errors = [
        type(each.get(HANG_S, propagate=False)) for each in (malformed, disallowed, unhandled)
    ]
    assert errors == [InvalidTaskError, InvalidTaskError, WorkerLostError]


def test_queue_may_be_called_lost(node):
    with Consumer(node.servers[0], ["jobs:lost"], sep=":") as reader:
        reader.send("task", "jobs:lost")
        assert reader.take().payload == "task"


def test_list_of_large_messages_is_limited_by_their_size(node, store):
    store.config_set("maxmemory", "64mb")
    with Consumer(node.servers[0]) as reader:
        for letter in b"abcde":
            store.lpush("jobs", bytes([letter]) * 6 * MIB)
            eventually(lambda: reader.poll(0.1) or not store.exists("jobs", "unacked"), "the take")
    assert [each[:1] for each in store.lrange("unacked_dead:jobs", 0, -1)] == [b"e", b"d", b"c"]


def test_full_list_logs_what_it_drops_but_no_content(node, store, caplog):
    store.lpush("unacked_dead:jobs", *range(MAX_DEAD_LETTERS))
    store.lpush("jobs", "secret")
    with Consumer(node.servers[0]) as reader:
        eventually(lambda: reader.poll(0.1) or not store.exists("jobs", "unacked"), "the take")
    kept = store.lrange("unacked_dead:jobs", 0, -1)
    assert (len(kept), kept[0], kept[-1]) == (MAX_DEAD_LETTERS, b"secret", b"1")
    assert "dropped the oldest message" in caplog.text
    assert "secret" not in caplog.text
