"""A started task without `acks_late` never starts again by itself, and never vanishes."""

import json
import os
import signal
from importlib.util import find_spec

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
LOST = "celery\x06\x16-lost"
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


HANGS_AT_END = """
@celery.signals.task_postrun.connect(weak=False)
def hang(args, **_):
    record("stored", args[0])
    time.sleep(1000)
"""


def errback(fleet):
    return fleet.app.signature("work", ["errback"], immutable=True)


def test_task_that_has_stored_its_result_or_sent_its_retry_is_not_reported(fleet, store):
    fleet.unblock("retried")
    finished = fleet.app.send_task("work", ["finished"], link_error=errback(fleet))
    fleet.app.send_task("block", ["retried", 2], retries=1, link_error=errback(fleet))
    doomed = fleet.start_worker(prelude=HANGS_AT_END, worker_prefetch_multiplier=1, **EARLY)
    fleet.wait_for("stored", "finished", "retried")
    fleet.kill(doomed)
    fleet.start_worker(**EARLY)
    fleet.wait_for("end", "retried")
    eventually(lambda: not store.exists("celery", "unacked", LOST), "no task is left")
    assert (finished.get(HANG_S), fleet.starts()) == ("finished", {"finished": 1, "retried": 2})
    assert store.llen("unacked_dead:celery") <= 1  # if the retry has replaced the state by then
    assert b"finished" not in b"".join(store.lrange("unacked_dead:celery", 0, -1))


@pytest.mark.parametrize("victim", ["worker", "child"])
def test_result_of_another_run_with_the_same_id_proves_nothing(fleet, store, victim):
    """That result is even newer than the start of the lost run, so its date would mislead."""
    fleet.app.send_task("block", ["lost"], task_id="report", link_error=errback(fleet))
    worker = fleet.start_worker(worker_lost_wait=0.1, **EARLY)
    fleet.wait_for("start", "lost")
    assert fleet.app.send_task("work", ["other"], task_id="report").get(HANG_S) == "other"
    if victim == "child":
        os.kill(fleet.events("start")["lost"][0][0], signal.SIGKILL)
    else:
        eventually(lambda: store.hlen("unacked") == 1, "the removal of the finished task")
        fleet.kill(worker)
        fleet.start_worker(**EARLY)
        eventually(lambda: store.exists("unacked_dead:celery"), "the dead letter")
    fleet.wait_for("end", "errback")
    assert fleet.app.backend.get_task_meta("report", cache=False)["result"] == "other"


def test_result_that_may_belong_to_the_lost_run_stays_and_so_does_the_message(fleet, store):
    """Other backends and older workers do not say which run has stored a result."""
    states = {"done": "SUCCESS", "failed": "FAILURE", "retried": "RETRY"}
    for name, state in states.items():
        fleet.app.send_task("work", [name], task_id=name, link_error=errback(fleet))
        fleet.app.backend.store_result(name, name == "done" or KeyError(), state, "a traceback")
        store.lmove("celery", LOST)
    fleet.start_worker(**EARLY)
    eventually(lambda: store.llen("unacked_dead:celery") == 3, "the dead letters")
    eventually(lambda: not store.exists("celery", "unacked"), "no task is left")
    stored = [fleet.app.backend.get_task_meta(name, cache=False) for name in states]
    assert [each["status"] for each in stored] == [*states.values()]
    assert (type(stored[1]["result"]), fleet.starts()) == (KeyError, {})


BROKEN_BACKEND = """
import quorate.celery
quorate.celery.Backend.get_task_meta = quorate.celery.Backend.store_result = lambda *_, **__: 1 / 0
"""


@pytest.mark.parametrize(
    "settings", [{"prelude": BROKEN_BACKEND}, {"result_backend": None}], ids=["broken", "none"]
)
def test_loss_is_reported_without_a_working_backend(fleet, store, settings):
    fleet.app.send_task("work", ["lost"], link_error=errback(fleet))
    store.lmove("celery", LOST)
    fleet.start_worker("--pool=solo", **settings, **EARLY)
    fleet.wait_for("start", "errback")
    eventually(lambda: store.exists("unacked_dead:celery"), "the dead letter")


def test_caller_with_the_rpc_backend_learns_of_a_lost_or_invalid_task(fleet, store):
    with celery.Celery(set_as_current=False) as app:
        broker = ("broker_transport", "broker_url", "broker_transport_options")
        app.conf.update({name: fleet.app.conf[name] for name in broker}, result_backend="rpc://")
        lost = app.send_task("work", ["lost"])
        store.lmove("celery", LOST)
        invalid = app.send_task("work", ["invalid"], serializer="pickle")
        fleet.start_worker("--pool=solo", result_backend="rpc://", **EARLY)
        errors = [type(each.get(HANG_S, propagate=False)) for each in (lost, invalid)]
    assert errors == [WorkerLostError, InvalidTaskError]


def test_lost_task_is_not_reported_as_expired(fleet, store):
    """`REVOKED` would tell the caller that the task has never started."""
    result = fleet.app.send_task("work", ["expired"], expires=-1)
    store.lmove("celery", LOST)  # as after its worker's death
    fleet.start_worker(**EARLY)
    assert isinstance(result.get(HANG_S, propagate=False), WorkerLostError)
    assert not fleet.starts()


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


# ------------------------------------------------------------------ own strategies

BATCHES = """
import celery_batches

@app.task(name="batch", base=celery_batches.Batches, flush_every=2, flush_interval=1000)
def batch(requests):
    "Stores the first result at once, and none for the second request."
    requests.sort(key=lambda each: each.args)  # they may have been requeued in any order
    app.backend.mark_as_done(requests[0].id, "stored", request=requests[0])
    record("start", requests[1].args[0])
    while not os.path.exists(requests[1].args[0]):
        time.sleep(0.02)
"""
needs_batches = pytest.mark.skipif(not find_spec("celery_batches"), reason="needs celery-batches")


def start_batch(fleet, store, *options, **settings):
    results = [fleet.app.send_task("batch", [name]) for name in ("done", "slow")]
    worker = fleet.start_worker(*options, prelude=BATCHES, worker_lost_wait=0.1, **settings)
    fleet.wait_for("start", "slow")
    if not settings.get("task_acks_late", True):
        eventually(lambda: all(b".started" in tag for tag in store.hkeys("unacked")), "the marks")
    return worker, results


@needs_batches
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_batch_of_a_killed_worker_fails_and_a_finished_one_does_not(fleet, store, pool):
    doomed, (done, slow) = start_batch(fleet, store, f"--pool={pool}", **EARLY)
    assert store.hlen("unacked") == 2
    fleet.kill(doomed)
    fleet.start_worker(f"--pool={pool}", prelude=BATCHES, **EARLY)
    assert isinstance(slow.get(HANG_S, propagate=False), WorkerLostError)

    fleet.unblock("quick")
    _, quick = (fleet.app.send_task("batch", [name]) for name in ("done", "quick"))
    fleet.wait_for("start", "quick")
    eventually(lambda: not store.exists("unacked", LOST), "no task is left")
    assert (done.get(HANG_S), quick.state) == ("stored", "PENDING")
    assert (store.llen("unacked_dead:celery"), fleet.starts()) == (1, {"slow": 1, "quick": 1})


@needs_batches
@pytest.mark.parametrize("acks_late", [False, True])
def test_batch_of_a_killed_child_fails(fleet, store, acks_late):
    settings = {"task_acks_late": acks_late, "task_reject_on_worker_lost": False}
    _, (done, slow) = start_batch(fleet, store, **settings)
    os.kill(fleet.events("start")["slow"][0][0], signal.SIGKILL)
    assert isinstance(slow.get(HANG_S, propagate=False), WorkerLostError)
    eventually(lambda: not store.exists("unacked", LOST), "no task is left")
    assert (done.get(HANG_S), store.llen("unacked_dead:celery")) == ("stored", 1)


@needs_batches
def test_batch_of_a_killed_child_runs_again_if_its_settings_say_so(fleet, store):
    start_batch(fleet, store)
    os.kill(fleet.events("start")["slow"][0][0], signal.SIGKILL)
    fleet.unblock("slow")
    eventually(lambda: fleet.starts() == {"slow": 2}, "the second run")
    eventually(lambda: not store.exists("unacked", "unacked_dead:celery"), "no task is left")


OWN_STRATEGY = """
def own_strategy(task, app, worker):
    "It announces no request, and handles its job's errors itself."
    def handle(message, body, ack, reject, callbacks):
        worker.pool.apply_async(
            task,
            message.decode()[0],
            accept_callback=lambda *_: ack(None, ()),
            error_callback=lambda _: record("handled", "error"),
        )
    return handle

@app.task(name="own", Strategy="tasks:own_strategy")
def own(name):
    block(name)
"""


def test_task_with_its_own_strategy_fails_with_its_child_and_only_then(fleet, store):
    lost, finished = (fleet.app.send_task("own", [name]) for name in ("lost", "finished"))
    fleet.unblock("finished")
    fleet.start_worker(prelude=OWN_STRATEGY, worker_lost_wait=0.1, **EARLY)
    fleet.wait_for("start", "lost")
    fleet.wait_for("end", "finished")
    os.kill(fleet.events("start")["lost"][0][0], signal.SIGKILL)
    assert isinstance(lost.get(HANG_S, propagate=False), WorkerLostError)
    fleet.wait_for("handled", "error")
    eventually(lambda: not store.exists("unacked", LOST), "no task is left")
    assert (finished.state, store.llen("unacked_dead:celery")) == ("PENDING", 1)
    assert fleet.starts() == {"lost": 1, "finished": 1}
