"""An RQ application with default settings, with which RQ neither schedules nor retries jobs."""

from collections.abc import Iterator

import redis
import rq
from benchmarks.harness.jobs.application import count_pushes
from benchmarks.harness.jobs.defaults import application
from benchmarks.harness.jobs.defaults.application import URL, Job

_queue = rq.Queue(connection=redis.Redis.from_url(URL))


def _send(job: Job) -> None:
    _queue.enqueue(application.perform, job)


def _stored() -> Iterator[tuple[Job, str]]:
    # RQ eventually marks an abandoned job as failed, and does not run it again.
    places = {
        "queued": _queue.get_job_ids(),
        "abandoned": [
            *_queue.intermediate_queue.get_job_ids(),
            *_queue.started_job_registry.get_job_ids(cleanup=False),
        ],
        "failed": _queue.failed_job_registry.get_job_ids(cleanup=False),
    }
    for place, ids in places.items():
        for job in filter(None, rq.job.Job.fetch_many(ids, _queue.connection)):
            yield job.args[0], place


if __name__ == "__main__":
    count_pushes()
    application.main(_send, _stored)
