"""RQ as its guide sets it up: one queue, and jobs that may be retried.

This module is also the worker's file of settings.
"""

import os
import uuid
from collections.abc import Callable

import redis
import rq
from benchmarks.harness.jobs import application
from benchmarks.harness.jobs.application import SERVERS, SOCKET_TIMEOUT_S, USES_SENTINEL
from benchmarks.harness.jobs.ledger import record
from rq.cli.helpers import get_redis_from_config

_USES_PROXY = os.environ["JOBS_CLIENT"] == "proxy"
_RETRIES = 0 if _USES_PROXY else 3
"""A retry would hide that a proxy has stranded a job."""
_JOB_TIMEOUT_S = 5
_RUN = "benchmarks.harness.jobs.rq_application.run"

if USES_SENTINEL:
    SENTINEL = {
        "INSTANCES": [(server.split(":")[0], int(server.split(":")[1])) for server in SERVERS],
        "MASTER_NAME": "mymaster",
        "SOCKET_TIMEOUT": SOCKET_TIMEOUT_S,
        "SENTINEL_KWARGS": {"socket_timeout": SOCKET_TIMEOUT_S},
    }
else:
    REDIS_URL = f"redis://{','.join(SERVERS)}/0"


def run(job: int) -> None:
    copy = rq.get_current_job()
    if _RETRIES and copy.retries_left < _RETRIES:
        record("redelivered", job)
    application.work_on(job)
    record("ran", job, copy.id)


def _record_moves() -> None:
    parse = redis.Redis.parse_response

    def recording(
        client: redis.Redis, connection: object, command: str, **options: object
    ) -> object:
        reply = parse(client, connection, command, **options)
        if command in ("LMOVE", "BLMOVE") and reply:
            record("received", int(reply.partition(b"-")[0]))
        return reply

    redis.Redis.parse_response = recording


def _queue() -> rq.Queue:
    if _USES_PROXY:
        return rq.Queue(connection=redis.Redis.from_url(REDIS_URL))
    if USES_SENTINEL:
        return rq.Queue(connection=get_redis_from_config({"SENTINEL": SENTINEL}))
    from quorate import Redis  # noqa: PLC0415 - workers that use Sentinel run without Quorate

    return rq.Queue(connection=Redis.from_url(REDIS_URL))


def _connect() -> Callable[[int], object]:
    queue = _queue()
    retry = rq.Retry(max=_RETRIES) if _RETRIES else None
    options = {"retry": retry, "job_timeout": _JOB_TIMEOUT_S, "result_ttl": 0}
    return lambda job: queue.enqueue(_RUN, job, job_id=f"{job}-{uuid.uuid4().hex}", **options)


def _inspect() -> None:
    queue = _queue()
    places = {
        "queued": queue.get_job_ids(),
        "intermediate": queue.intermediate_queue.get_job_ids(),
        "started": queue.started_job_registry.get_job_ids(cleanup=False),
        "failed": queue.failed_job_registry.get_job_ids(cleanup=False),
    }
    for place, ids in places.items():
        for job in filter(None, rq.job.Job.fetch_many(ids, queue.connection)):
            record("held", job.args[0], place)


if __name__ == "__main__":
    application.main(_connect, _inspect)
elif _USES_PROXY:
    _record_moves()
