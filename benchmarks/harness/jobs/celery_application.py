"""Celery as its guide sets it up, with a short visibility timeout and one task."""

import logging
import os
import re
from collections.abc import Callable

import celery
import redis
from benchmarks.harness.jobs import application
from benchmarks.harness.jobs.application import SERVERS, SOCKET_TIMEOUT_S, USES_SENTINEL
from benchmarks.harness.jobs.ledger import record

_QUEUE = b"celery"
_PUSHED = "pushed"
_TASK_ID = re.compile(rb'"correlation_id": ?"(\d+)"')

app = celery.Celery("jobs")
app.conf.task_acks_late = True
app.conf.task_reject_on_worker_lost = True
app.conf.broker_transport_options = {
    "visibility_timeout": 8,
    "unacked_restore_interval": 2,
    "unacked_restore_throttle": 1,
}
if USES_SENTINEL:
    timeouts = {"socket_timeout": SOCKET_TIMEOUT_S, "socket_connect_timeout": SOCKET_TIMEOUT_S}
    app.conf.broker_url = ";".join(f"sentinel://{server}" for server in SERVERS)
    app.conf.broker_transport_options |= {
        "master_name": "mymaster",
        "sentinel_kwargs": timeouts,
        **timeouts,
    }
else:
    if os.environ["JOBS_CLIENT"] == "quorate.Redis":
        app.conf.broker_transport = "quorate.celery:Transport"
    app.conf.broker_url = ";".join(f"redis://{server}/0" for server in SERVERS)


@app.task(name="run", bind=True)
def run(task: celery.Task, job: int) -> None:
    if task.request.delivery_info.get("redelivered"):
        record("redelivered", job)
    application.work_on(job)
    record("ran", job)


def _job_in(message: bytes) -> int:
    return int(_TASK_ID.search(message)[1])


@celery.signals.worker_init.connect
def _record_pops(**_: object) -> None:
    parse = redis.Redis.parse_response

    def recording(
        client: redis.Redis, connection: object, command: str, **options: object
    ) -> object:
        if command != "BRPOP":
            return parse(client, connection, command, **options)
        try:
            reply = parse(client, connection, command, **options)
        except redis.ConnectionError, redis.TimeoutError:  # after an error reply, none is lost
            record("unanswered")
            raise
        if reply and reply[0] == _QUEUE:
            record("received", _job_in(reply[1]))
        return reply

    redis.Redis.parse_response = recording


class _ErrorRecorder(logging.Handler):
    def emit(self, line: logging.LogRecord) -> None:
        if line.levelno >= logging.ERROR or "Connection to broker lost" in line.getMessage():
            record("error")


@celery.signals.after_setup_logger.connect
def _record_errors(logger: logging.Logger, **_: object) -> None:
    logger.addHandler(_ErrorRecorder())


def _push_and_mark(client: redis.Redis, queue: str, message: str) -> int:
    """Replaces LPUSH. The bit stays after the pop, and so proves that the push was kept."""
    transaction = client.pipeline().execute_command("LPUSH", queue, message)
    return transaction.setbit(_PUSHED, _job_in(message.encode()), 1).execute()[0]


def _connect() -> Callable[[int], object]:
    producer = app.amqp.Producer(app.connection_for_write(), auto_declare=False)
    return lambda job: run.apply_async((job,), task_id=str(job), producer=producer)


def _inspect() -> None:
    client = app.connection_for_read().default_channel.client
    for message in client.lrange(_QUEUE, 0, -1):
        record("held", _job_in(message), "queued")
    for message in filter(_TASK_ID.search, client.hvals("unacked")):
        record("held", _job_in(message), "unacknowledged")
    bits = "".join(f"{byte:08b}" for byte in client.get(_PUSHED))
    for job, bit in enumerate(bits):
        if bit == "1":
            record("pushed", job)


if __name__ == "__main__":
    if application.TRACES_LOSSES:
        redis.Redis.lpush = _push_and_mark
    application.main(_connect, _inspect)
