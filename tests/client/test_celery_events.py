"""A worker's events reach a monitor such as Flower completely and in order."""

import contextlib
import json
from base64 import b64decode

import celery
import pytest
from tests.integration.celery_fleet import Fleet
from tests.proxy.libraries.cuttable_link import CuttableLink
from tests.support.eventually import HANG_S, eventually

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.lowest_versions,
]

PATIENT_EXIT = f"import quorate.celery.threads as t; t.MAX_EXIT_WAIT_S = {HANG_S}"


def events_until_offline(monitor):
    events = []
    while not events or events[-1]["type"] != "worker-offline":
        message = monitor.get_message(timeout=HANG_S)
        if message["type"] == "pmessage":
            body = json.loads(b64decode(json.loads(message["data"])["body"]))
            events += body if isinstance(body, list) else [body]
    return events


@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=pytest.mark.soak)])
def test_events_arrive_in_order_before_the_worker_exits(start_cluster, tmp_path, pool):
    node, names = start_cluster(nodes=1), [str(number) for number in range(50)]
    with (
        Fleet(tmp_path, node.servers, global_keyprefix="shop:") as fleet,
        node.redis(1) as store,
        contextlib.closing(store.pubsub()) as monitor,
    ):
        monitor.psubscribe("shop:/0.celeryev/*")
        worker = fleet.ready_worker(f"--pool={pool}", "--task-events", prelude=PATIENT_EXIT)
        for name in names:
            fleet.send("work", name, task_id=name)
        fleet.wait_for("end", *names)
        # A worker that is stopping reports that it is offline, and only then waits for its pool.
        eventually(lambda: not store.exists("shop:unacked"), "the worker knows of all results")
        assert fleet.app.control.ping(limit=1, timeout=HANG_S)  # by now, it has reported them
        worker.terminate()
        assert worker.wait(HANG_S) == 0
        events = events_until_offline(monitor)
    for name in names:
        kinds = [each["type"] for each in events if each.get("uuid") == name]
        assert kinds == ["task-received", "task-started", "task-succeeded"]


def test_monitor_gets_the_events_from_a_move(one_node):
    """Remote control commands are broadcast in the same way."""

    def connect(address):
        app = celery.Celery(broker=f"redis://{address}/3", set_as_current=False)
        app.conf.broker_transport = "quorate.celery:Transport"
        return stack.enter_context(app).events, stack.enter_context(app.connection_for_read())

    with CuttableLink(one_node.address(1)) as link, contextlib.ExitStack() as stack:
        events, broker = connect(one_node.servers[0])
        dispatcher, steps = events.Dispatcher(broker), []
        events, broker = connect(link.address)
        monitor = events.Receiver(broker, {"progress": lambda event: steps.append(event["step"])})
        connection, *_ = stack.enter_context(monitor.consumer_context(wakeup=False))
        with contextlib.suppress(TimeoutError):
            connection.drain_events(timeout=0.01)  # kombu subscribes only now
        link.cut()
        for step in range(3):
            dispatcher.send("progress", step=step)
        link.restore()
        while len(steps) < 3:
            connection.drain_events(timeout=HANG_S)
    assert steps == [0, 1, 2]
