"""What the applications in Python share: their settings, the producer, and the command line.

    python -m APPLICATION produce FIRST COUNT SECONDS
    python -m APPLICATION inspect

`produce` spreads the jobs evenly over the seconds, and catches up after a pause. It sends a job
again, on a new connection, until the job is accepted. `inspect` records the jobs that are held.
"""

import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from benchmarks.harness.jobs.ledger import now_s, record
from redis.connection import AbstractConnection

SERVERS = os.environ["JOBS_SERVERS"].split(",")
USES_SENTINEL = os.environ["JOBS_CLIENT"] == "Sentinel"
TRACES_LOSSES = bool(os.environ["JOBS_TRACE_LOSSES"])
JOB_S = float(os.environ["JOBS_DURATION_S"])
SENDERS = 4
RETRY_S = 0.1
SOCKET_TIMEOUT_S = 5

Connect = Callable[[], Callable[[int], object]]
"""Returns a function that sends a job over a new connection."""

sender = threading.local()
"""`sender.pushes` counts how often the current thread has sent its job."""


def main(connect: Connect, inspect: Callable[[], None]) -> None:
    match sys.argv[1:]:
        case ["produce", first, count, seconds]:
            _produce(connect, range(int(first), int(first) + int(count)), float(seconds))
        case ["inspect"]:
            inspect()
        case _:
            sys.exit(__doc__)


def work_on(job: int) -> None:
    """Keeps the worker busy for the duration of a job, if jobs have one."""
    if JOB_S:
        record("started", job, os.getpgrp())  # the id of the worker's main process
        time.sleep(JOB_S)


def _produce(connect: Connect, jobs: range, seconds: float) -> None:
    count_pushes()
    start_s = now_s()

    def send_share(first: int) -> None:
        due = (
            (job, start_s + seconds * jobs.index(job) / len(jobs)) for job in jobs[first::SENDERS]
        )
        _send(connect, due)

    with ThreadPoolExecutor(SENDERS) as senders:
        list(senders.map(send_share, range(SENDERS)))


def _send(connect: Connect, jobs: Iterable[tuple[int, float]]) -> None:
    send = connect()
    for job, due_s in jobs:
        time.sleep(max(0.0, due_s - now_s()))
        sender.pushes, calls = 0, 1
        while True:
            try:
                send(job)
                break
            except Exception as error:  # noqa: BLE001 - each library has errors of its own
                print(f"job {job}: {error!r}", flush=True)
                record("error")
                time.sleep(RETRY_S)
                send = connect()
                calls += 1
        record("accepted", job, max(calls, sender.pushes))


def count_pushes(marker: bytes = b"PUSH\r\n") -> None:
    """Counts pushes at the socket, because redis-py and kombu also send again by themselves.

    Args:
        marker: the bytes by which a request that enqueues a job is recognised.
    """
    send = AbstractConnection.send_packed_command

    def counting(
        connection: AbstractConnection, command: list[bytes], *rest: bool, **named: bool
    ) -> None:
        if marker in b"".join(command):
            sender.pushes += 1
        send(connection, command, *rest, **named)

    AbstractConnection.send_packed_command = counting
