"""In a full cluster, only a worker's retry may use the reserve, because it replaces a task."""

import subprocess
import sys

import pytest

pytest.importorskip("celery")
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


def test_only_a_retry_from_a_worker_uses_the_reserve(one_node):
    with one_node.redis(1) as store:
        store.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")  # declares the queue
        store.set("ballast", bytes(2**21))
        store.config_set("maxmemory", 2**20)
        producer = [sys.executable, "-c", PRODUCER, f"redis://{one_node.servers[0]}"]
        assert subprocess.check_output(producer, text=True).splitlines() == ["worker 1"]
        assert store.llen("celery") == 1
