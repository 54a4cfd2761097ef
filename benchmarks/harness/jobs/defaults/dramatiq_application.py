"""A Dramatiq application with default settings. Dramatiq retries a failed job after 15 to 30 s."""

from collections.abc import Iterator

import dramatiq
from benchmarks.harness.jobs.application import count_pushes
from benchmarks.harness.jobs.defaults import application
from benchmarks.harness.jobs.defaults.application import URL, Job
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(url=URL)
dramatiq.set_broker(broker)
run = dramatiq.actor(application.perform)


def _send(job: Job) -> None:
    options = {"min_backoff": job["retry_s"] * 1000} if job["retry_s"] else {}
    run.send_with_options(args=(job,), delay=job["delay_s"] * 1000 or None, **options)


def _stored() -> Iterator[tuple[Job, str]]:
    client = broker.client
    for queue, place in (("default", "queued"), ("default.DQ", "delayed")):
        waiting = client.lrange(f"dramatiq:{queue}", 0, -1)
        for message_id, data in client.hgetall(f"dramatiq:{queue}.msgs").items():
            yield _job_in(data), place if message_id in waiting else "unacknowledged"
    for data in client.hvals("dramatiq:default.XQ.msgs"):
        yield _job_in(data), "failed"


def _job_in(data: bytes) -> Job:
    return dramatiq.Message.decode(data).args[0]


if __name__ == "__main__":
    count_pushes(b"\r\nenqueue\r\n")
    application.main(_send, _stored)
