"""A Huey application with default settings. The proxy has no rules for Huey.

Huey keeps no copy of a task that it has taken, and only logs an error from Redis. This application
records those errors as two more events:

    dropped    Huey has given up a task after an error.
    doubted    a poll for due tasks has failed, but may have removed them. It has no job.
               Detail: when the poll started.
"""

import logging
from collections.abc import Iterator
from datetime import datetime

from benchmarks.harness.jobs.application import count_pushes
from benchmarks.harness.jobs.defaults import application
from benchmarks.harness.jobs.defaults.application import URL, Job
from benchmarks.harness.jobs.ledger import now_s, record
from huey import RedisHuey
from huey.api import Task
from redis import RedisError


class _ObservedHuey(RedisHuey):
    def read_schedule(self, timestamp: datetime | None = None) -> list[Task]:
        start_s = now_s()
        try:
            return super().read_schedule(timestamp)
        except RedisError as error:
            if "NOTEXECUTED" not in str(error):
                record("doubted", detail=start_s)
            raise


huey = _ObservedHuey("app", url=URL)
run = huey.task()(application.perform)


class _ErrorRecorder(logging.Handler):
    def emit(self, entry: logging.LogRecord) -> None:
        if entry.args:
            task = entry.args[0]  # a task or its id
            record("dropped", int(getattr(task, "id", task)))


logging.getLogger("huey").addHandler(_ErrorRecorder(logging.ERROR))


def _send(job: Job) -> None:
    huey.enqueue(run.s(job, id=str(job["number"]), delay=job["delay_s"] or None))


def _stored() -> Iterator[tuple[Job, str]]:
    for tasks, place in ((huey.pending(), "queued"), (huey.scheduled(), "delayed")):
        for task in tasks:
            yield task.args[0], place


if __name__ == "__main__":
    count_pushes()
    application.main(_send, _stored)
