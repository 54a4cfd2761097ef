"""`quorate.celery` within one process. `test_job_queues.py` has real workers."""

import asyncio

import pytest
import redis
from tests.integration.lossy_proxy import losing_reply
from tests.support.eventually import HANG_S

from quorate.tools.local_cluster.cluster import LocalCluster

celery = pytest.importorskip("celery")
pytestmark = pytest.mark.processes

TRANSPORT = "quorate.celery:Transport"


def test_task_with_a_lost_reply_is_received_once(one_node, key):
    with losing_reply(one_node.address(1), b"QUORATE.ATTEMPT") as port:
        app = celery.Celery(broker=f"redis://127.0.0.1:{port}/3", set_as_current=False)
        app.conf.broker_transport = TRANSPORT
        with app, app.connection_for_read() as broker, broker.SimpleQueue(key) as queue:
            queue.put("first")
            queue.put("second")
            assert queue.get(timeout=HANG_S).payload == "first"
            with redis.Redis(*one_node.address(1), db=3) as plain:
                assert plain.llen(key) == 1


def test_transport_stays_after_an_outage(one_node):
    """kombu went on to the next URL with its plain transport, which loses tasks."""
    app = celery.Celery(broker=[f"redis://{one_node.servers[0]}"] * 2, set_as_current=False)
    app.conf.broker_transport = TRANSPORT
    with app, app.connection_for_read() as broker:
        before = type(broker.transport)
        broker.maybe_switch_next()
        assert type(broker.transport) is before


@pytest.mark.long
def test_rediss_is_encrypted(tmp_path):
    """Without options for TLS, the password was sent in plain text."""
    with LocalCluster.create(tmp_path, nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving(HANG_S))
        app = celery.Celery(broker=f"rediss://{cluster.servers[0]}", set_as_current=False)
        app.conf.broker_transport = TRANSPORT
        with (
            app,
            app.connection_for_read() as broker,
            pytest.raises(redis.ConnectionError, match="CERTIFICATE_VERIFY_FAILED"),
        ):
            broker.transport.create_channel(broker.transport)


def test_result_from_a_gap_is_fetched(one_node, key):
    backend = f"quorate.celery:Backend+redis://{one_node.servers[0]}/3"
    with celery.Celery(backend=backend, set_as_current=False) as app:

        def store_in_a_gap():
            if not app.backend.client.exists(app.backend.get_key_for_task(key)):
                app.backend.client.client_kill_filter(_type="pubsub")
                done = {"task_id": key, "status": "SUCCESS", "result": 7}
                app.backend.client.set(app.backend.get_key_for_task(key), app.backend.encode(done))

        assert app.AsyncResult(key).get(HANG_S, on_interval=store_in_a_gap, interval=0.01) == 7
        app.backend.result_consumer.stop()
        app.backend.client.connection_pool.disconnect()
