"""How real workers on `quorate.celery` share a queue, and take over from each other."""

import json
import signal
import time
import uuid

import pytest
from tests.client.test_celery_workers import EVENTLET, soak
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.lowest_versions,
]

QUIET = ("--without-gossip", "--without-heartbeat")


@pytest.fixture
def node(start_cluster):
    return start_cluster(nodes=1)


def staged(fleet, store, task, names, **options):
    """Returns messages that one push can add to the queue."""
    for name in names:
        fleet.send(task, name, queue="staged", **options)
    return store.rpop("staged", len(names))


def copies(message, count):
    task_id = json.loads(message)["headers"]["id"].encode()
    return [message.replace(task_id, str(uuid.uuid4()).encode()) for _ in range(count)]


def fixed_pause(seconds):
    """Returns a worker's prelude. The usual pause depends on how long the last take has lasted."""
    return f"import quorate.celery.batches as b; b.MIN_PAUSE_S = b.MAX_PAUSE_S = {seconds}"


def wait_for_counts(store, *, queued, taken):
    eventually(
        lambda: (store.llen("celery"), store.hlen("unacked")) == (queued, taken),
        f"{queued} tasks are queued and {taken} are taken",
    )


@pytest.mark.parametrize("pool", ["prefork", *soak("threads", "gevent"), EVENTLET])
def test_burst_after_short_tasks_is_not_taken_in_one_batch(node, tmp_path, pool):
    """A worker took as many tasks at once as it had just finished, while other workers were idle.

    Whether another worker gets them is a race, so this test checks what one worker leaves.
    """
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        store.lpush("celery", *copies(*staged(fleet, store, "work", ["short"]), 50))
        for name in "abcdefghij":
            fleet.send("work", name, 1000, queue="staged")
        fleet.ready_worker(f"--pool={pool}", *QUIET)
        wait_for_counts(store, queued=0, taken=0)
        store.lpush("celery", *store.rpop("staged", 10))
        fleet.wait_for("start", "a", "b")
        limit = 3 if pool in ("gevent", "eventlet") else 8  # a full pool blocks their main loop
        wait_for_counts(store, queued=10 - limit, taken=limit)
        takes = {
            json.loads(each)[0]["headers"]["argsrepr"][2]: tag[:32]
            for tag, each in store.hgetall("unacked").items()
        }
        assert takes["a"] == takes["b"] != takes["c"]


@pytest.mark.parametrize(
    ("settings", "limit"),
    [
        ({"worker_disable_prefetch": True}, 2),
        pytest.param({"worker_prefetch_multiplier": 1}, 2, marks=pytest.mark.soak),
        pytest.param({"worker_prefetch_multiplier": 0}, 10, marks=pytest.mark.soak),
    ],
)
def test_worker_fills_its_prefetch_limit(node, tmp_path, settings, limit):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        store.lpush("celery", *staged(fleet, store, "block", "abcdefghij"))
        fleet.ready_worker(*QUIET, **settings)
        fleet.wait_for("start", "a", "b")
        wait_for_counts(store, queued=10 - limit, taken=limit)


def test_worker_that_takes_rarely_does_not_prefetch(node, tmp_path):
    """A solo worker with long tasks took the whole queue after its third task."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        for name in "abcd":
            fleet.send("work", name, 0.5)
        store.lpush("celery", *staged(fleet, store, "block", "efghij"))
        fleet.ready_worker("--pool=solo", *QUIET, prelude=fixed_pause(0.1))
        fleet.wait_for("start", "e")
        assert store.llen("celery") == 5


def test_scheduled_tasks_are_taken_in_batches(node, tmp_path):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        (scheduled,) = staged(fleet, store, "work", ["later"], countdown=3600)
        store.lpush("celery", *copies(scheduled, 1000))
        fleet.ready_worker("--prefetch-multiplier=16", *QUIET, prelude=fixed_pause(1000))
        wait_for_counts(store, queued=0, taken=1000)
        assert len({tag[:32] for tag in store.hkeys("unacked")}) < 300  # two slots need 500 takes


@pytest.mark.soak
@pytest.mark.parametrize("short_tasks", [0, 300])
@pytest.mark.parametrize("last_transport", ["quorate.celery:Transport", "redis"])
def test_burst_spreads_over_workers_on_three_nodes(
    start_cluster, tmp_path, last_transport, short_tasks
):
    cluster, rounds = start_cluster(), 5
    with Fleet(tmp_path, cluster.servers) as fleet, quorate.Redis(host=cluster.servers) as store:
        transports = ["quorate.celery:Transport"] * 2 + [last_transport]
        for server, transport in zip(cluster.servers, transports, strict=True):
            fleet.ready_worker(*QUIET, broker_url=f"redis://{server}/0", broker_transport=transport)
        (short,), running = staged(fleet, store, "work", ["short"]), []
        for number in range(rounds):
            names = [f"{name}{number}" for name in "abcdef"]
            store.lpush(
                "celery", *copies(short, short_tasks), *staged(fleet, store, "block", names)
            )
            eventually(lambda: not store.llen("celery"), "all tasks are taken")
            time.sleep(1)  # a task that has not started by now is waiting behind another
            running.append(len(fleet.starts().keys() & names))
            for name in names:
                fleet.unblock(name)
            wait_for_counts(store, queued=0, taken=0)
        print(running)
        assert sorted(running)[rounds // 2] >= (5 if last_transport == "redis" else 6)


@pytest.mark.parametrize("outages_s", [[6], *soak([15], [12, 4, 4, 4])], ids=str)
def test_new_workers_spare_a_live_worker_that_reconnects_late(node, tmp_path, outages_s):
    """After each outage, a consumer starts and stops while the live worker is still away."""
    with Fleet(tmp_path, node.servers, visibility_timeout=4) as fleet:
        live = fleet.ready_worker("--pool=solo", *QUIET)
        fleet.send("block", "long")
        fleet.wait_for("start", "long")
        live.send_signal(signal.SIGSTOP)
        for outage_s in outages_s:
            node.kill(1)
            time.sleep(outage_s)
            node.restart(1)
            with fleet.app.connection_for_read() as broker, fleet.app.amqp.TaskConsumer(broker):
                pass
        live.send_signal(signal.SIGCONT)
        with quorate.Redis(host=node.servers) as store:
            assert (store.llen("celery"), store.hlen("unacked")) == (0, 1)
            fleet.unblock("long")
            live.terminate()
            live.wait(HANG_S)
            assert not store.exists("celery", "unacked")
        assert fleet.starts() == {"long": 1}
