"""The code that the Python applications share: their settings, the producer and the job.

The producer reads one job number from each line of its standard input. `JOBS_SENDERS` threads
enqueue the jobs, with one call for each job. The producer exits if a call fails. For Celery,
options such as `duration_s=0.5` may follow the number.

A job waits while the file `JOBS_GATE` exists, so that a backlog can build up.

`JOBS_CLIENT` says what `JOBS_SERVERS` lists: the `proxy`, the nodes for `quorate.celery`, the
sentinels for `Sentinel`, or the primary for `PostgreSQL`.
"""

import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from benchmarks.harness.jobs.ledger import record

CLIENT = os.environ["JOBS_CLIENT"]
SERVERS = os.environ["JOBS_SERVERS"].split(",")
LOGIN = os.environ.get("JOBS_LOGIN")
"""`USER:PASSWORD`, which only Quorate needs."""
_GATE = Path(os.environ["JOBS_GATE"])


def run(job: int, duration_s: float = 0.0) -> None:
    if _GATE.exists():
        record("started", job)
        wait_at_gate()
    if duration_s:
        time.sleep(duration_s)
    record("ran", job)


def wait_at_gate() -> None:
    while _GATE.exists():
        time.sleep(0.005)


def produce(send: Callable[..., object]) -> None:
    def call(line: str) -> None:
        job, *words = line.split()
        options = {name: float(value) for name, value in (word.split("=") for word in words)}
        record("called", int(job))
        send(int(job), **options)

    with ThreadPoolExecutor(int(os.environ["JOBS_SENDERS"])) as senders:
        for line in sys.stdin:
            senders.submit(call, line).add_done_callback(_exit_on_error)


def _exit_on_error(call: Future[None]) -> None:
    if error := call.exception():
        print(repr(error), flush=True)
        os._exit(1)
