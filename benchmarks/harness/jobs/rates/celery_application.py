"""Celery, which acknowledges late unless `JOBS_DEFAULTS` keeps its default settings.

Only `JOBS_RESULTS` enables the result backend, and `JOBS_EVENTS` enables task events. This program
is the producer. With the argument `monitor`, it receives the events instead, as Flower does.
"""

import ast
import os
import sys
from collections import defaultdict

import celery
from benchmarks.harness.jobs.ledger import now_s, record
from benchmarks.harness.jobs.rates.application import (
    CLIENT,
    LOGIN,
    SERVERS,
    produce,
    run,
    wait_at_gate,
)
from celery import signals
from celery.worker.request import Request

_TASK_EVENTS = {"task-received", "task-started", "task-succeeded"}

app = celery.Celery("jobs")
app.conf.broker_transport_options = {}
if "JOBS_DEFAULTS" not in os.environ:
    app.conf.task_acks_late = True
    app.conf.task_reject_on_worker_lost = True
    app.conf.broker_transport_options["visibility_timeout"] = 30
# Only the way of connecting may depend on the system.
if CLIENT == "Sentinel":
    app.conf.broker_url = backend = ";".join(f"sentinel://{server}" for server in SERVERS)
    app.conf.broker_transport_options["master_name"] = "mymaster"
    app.conf.result_backend_transport_options = {"master_name": "mymaster"}
elif CLIENT == "proxy":
    app.conf.broker_url = backend = f"redis://{LOGIN}@{SERVERS[0]}/0"
else:
    first = f"quorate+rediss://{LOGIN}@{SERVERS[0]}/0?ssl_ca_certs={os.environ['JOBS_CA']}"
    app.conf.broker_url = backend = first + "".join(f";rediss://{each}/0" for each in SERVERS[1:])
if "JOBS_RESULTS" in os.environ:
    app.conf.result_backend = backend
app.conf.worker_send_task_events = "JOBS_EVENTS" in os.environ
task = app.task(run, name="run")


@signals.worker_ready.connect
def _report_ready(**_: object) -> None:
    """Runs in the worker's main loop, before the worker takes its first task."""
    record("ready")
    wait_at_gate()


@signals.task_received.connect
def _report_scheduled_task(request: Request, **_: object) -> None:
    if request.eta:
        record("received", request.args[0])


def send(job: int, due_s: float | None = None, **arguments: float) -> None:
    task.apply_async((job,), arguments, countdown=due_s and due_s - now_s())


def monitor() -> None:
    """Records `monitored` for each task whose events have all arrived."""
    events_by_task: dict[str, dict[str, dict]] = defaultdict(dict)
    is_ready = False

    def receive(event: dict) -> None:
        nonlocal is_ready
        if not is_ready:  # a worker's heartbeat proves that the subscription is active
            is_ready = True
            record("ready")
        if event["type"] in _TASK_EVENTS:
            events = events_by_task[event["uuid"]]
            events[event["type"]] = event
            if events.keys() == _TASK_EVENTS:
                del events_by_task[event["uuid"]]
                record("monitored", ast.literal_eval(events["task-received"]["args"])[0])

    with app.connection_for_read() as connection:
        app.events.Receiver(connection, handlers={"*": receive}).capture()


if __name__ == "__main__":
    app.finalize()  # before several threads use the task
    if sys.argv[1:] == ["monitor"]:
        monitor()
    else:
        produce(send)
