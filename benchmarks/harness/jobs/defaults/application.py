"""The code that the Python applications share: the job's body, the producer and the command line.

    python -m APPLICATION produce
    python -m APPLICATION inspect

`produce` reads one job from each line of its standard input, as JSON (see `workload.Job`). It
calls the library once for each job, and never retries a failed call. `inspect` records every job
that the library still stores.
"""

import json
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.harness.jobs.application import SENDERS, SERVERS, sender
from benchmarks.harness.jobs.ledger import PATH_VARIABLE, record

URL = f"redis://{SERVERS[0]}/0"
RETRY_DELAY_S = 2
"""The delay for libraries in which a job requests its own retry."""
_DIRECTORY = Path(os.environ[PATH_VARIABLE]).parent
_GATE_POLL_S = 0.1

Job = dict[str, Any]


class PlannedError(Exception):
    """The error of a job that is meant to fail once."""


def perform(job: Job) -> None:
    """Runs a job in a worker that may block."""
    for seconds in pauses(job):
        time.sleep(seconds)


def pauses(job: Job) -> Iterator[float]:
    """Runs a job, and yields the seconds for which the caller must sleep."""
    number = job["number"]
    record("started", number, os.environ["JOBS_WORKER"])
    yield job["work_s"]
    while job["gate"] and not (_DIRECTORY / job["gate"]).exists():
        yield _GATE_POLL_S
    if job["fails_once"] and not (marker := _DIRECTORY / "failed" / str(number)).exists():
        marker.touch()
        record("failed", number)
        raise PlannedError
    record("ran", number)


def main(send: Callable[[Job], object], stored: Callable[[], Iterable[tuple[Job, str]]]) -> None:
    """Runs the command line.

    Args:
        send: enqueues a job.
        stored: returns each job that the library still stores, with the name of its place.
    """
    match sys.argv[1:]:
        case ["produce"]:
            _produce(send)
        case ["inspect"]:
            for job, place in stored():
                record("held", job["number"], place)
        case _:
            sys.exit(__doc__)


def _produce(send: Callable[[Job], object]) -> None:
    output_lock = threading.Lock()

    def call(line: str) -> None:
        job = json.loads(line)
        number = job["number"]
        sender.pushes = 0
        record("called", number)
        try:
            send(job)
        except Exception as error:  # noqa: BLE001 - each library has its own errors
            reason = f"{type(error).__name__}: {error}"  # redis-py's repr omits the message
            with output_lock:
                print(f"{time.strftime('%T')} job {number}: {reason}", flush=True)
            record("rejected", number, sender.pushes)
        else:
            record("accepted", number, sender.pushes)

    with ThreadPoolExecutor(SENDERS) as senders:
        list(senders.map(call, sys.stdin))
