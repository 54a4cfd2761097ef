"""A Celery application with default settings."""

import base64
import json
from collections.abc import Iterator

import celery
import redis
from benchmarks.harness.jobs.application import count_pushes
from benchmarks.harness.jobs.defaults import application
from benchmarks.harness.jobs.defaults.application import RETRY_DELAY_S, URL, Job, PlannedError
from benchmarks.harness.jobs.ledger import record

app = celery.Celery("jobs", broker=URL)


@app.task(name="run", bind=True)
def run(task: celery.Task, job: Job) -> None:
    if task.request.delivery_info.get("redelivered"):
        record("redelivered", job["number"])
    try:
        application.perform(job)
    except PlannedError as error:
        raise task.retry(countdown=RETRY_DELAY_S) from error


def _send(job: Job) -> None:
    run.apply_async((job,), countdown=job["delay_s"] or None)


def _stored() -> Iterator[tuple[Job, str]]:
    client = redis.Redis.from_url(URL)
    places = {
        "queued": [json.loads(entry) for entry in client.lrange("celery", 0, -1)],
        "unacknowledged": [json.loads(entry)[0] for entry in client.hvals("unacked")],
    }
    for place, messages in places.items():
        for message in messages:
            if message["headers"].get("task") == run.name:
                arguments, *_ = json.loads(base64.b64decode(message["body"]))
                yield arguments[0], place


if __name__ == "__main__":
    count_pushes()
    application.main(_send, _stored)
