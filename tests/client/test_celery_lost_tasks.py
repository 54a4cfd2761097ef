"""A started task without `acks_late` never starts again by itself, and never vanishes."""

import signal

import celery
import pytest
from celery.exceptions import ChordError, WorkerLostError
from tests.client.test_celery_leases import Consumer
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually

from quorate.celery.unacked import MAX_DEAD_LETTERS

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.filterwarnings("ignore")]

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
    lists = ("unacked", "celery\x06\x16lost", "unacked_dead:celery")
    eventually(lambda: not store.exists(*lists), "no task is left")
    assert (result.get(HANG_S), fleet.starts()) == ("stored", {"finished": 1})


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


def test_full_list_logs_what_it_drops_but_no_content(node, store, caplog):
    store.lpush("unacked_dead:jobs", *range(MAX_DEAD_LETTERS))
    store.lpush("jobs", "secret")
    with Consumer(node.servers[0]) as reader:
        eventually(lambda: reader.poll(0.1) or not store.exists("jobs", "unacked"), "the take")
    kept = store.lrange("unacked_dead:jobs", 0, -1)
    assert (len(kept), kept[0], kept[-1]) == (MAX_DEAD_LETTERS, b"secret", b"1")
    assert "dropped the oldest message" in caplog.text
    assert "secret" not in caplog.text
