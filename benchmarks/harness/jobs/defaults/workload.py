"""The jobs of one trial. This module chooses the jobs, and a producer process enqueues them."""

import contextlib
import itertools
import json
import subprocess
import threading
from collections.abc import Iterator
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.harness.jobs.defaults.libraries import Library

_STEADY_JOBS_PER_S = 4
_WORK_S = 0.2
_DELAY_S = 3
_MIX_PERIOD = 10
"""Of this many consecutive jobs, one is scheduled for later and one fails once."""


class Gate(StrEnum):
    """A file that a job waits for, so that the job ends at a chosen phase of the trial."""

    BACKLOG = "backlog-built"
    DURING = "during-fault"
    AFTER = "after-fault"


class Job(NamedTuple):
    """The argument of a job, which the applications receive as a JSON object."""

    number: int
    work_s: float = _WORK_S
    delay_s: float = 0
    """How far ahead the producer schedules the job."""
    fails_once: bool = False
    gate: str | None = None
    retry_s: int | None = None
    """Replaces the long retry delay of Sidekiq and Dramatiq."""


class Workload:
    """Passes jobs to a producer. If the producer's calls block, the jobs wait in its input.

    Args:
        directory: the ledger's directory, in which jobs look for their gates.
    """

    def __init__(
        self, library: Library, producer: subprocess.Popen[bytes], directory: Path
    ) -> None:
        self.sent: set[int] = set()
        """The numbers of all jobs that were passed to the producer."""
        self.retry_s: int | None = None
        """The `Job.retry_s` of all further jobs."""
        self._library = library
        self._input = producer.stdin
        self._directory = directory
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        (directory / "failed").mkdir()  # has a file for each job that has failed once

    def send(self, count: int, *, is_mixed: bool, gate: Gate | None = None) -> set[int]:
        """Sends short jobs, and returns their numbers.

        Args:
            is_mixed: whether some of the jobs are scheduled or fail once.
        """
        jobs = [Job(next(self._numbers), gate=gate) for _ in range(count)]
        return self._write([self._vary(job) for job in jobs] if is_mixed else jobs)

    def send_job(self, **fields: Any) -> set[int]:  # noqa: ANN401 - the types are in `Job`
        """Sends one job with these fields."""
        return self._write([Job(next(self._numbers), **fields)])

    def send_scheduled_job(self) -> set[int]:
        """Sends a job that is scheduled ahead, if the library supports that."""
        delay_s = _DELAY_S if self._library.schedules else 0
        return self.send_job(delay_s=delay_s)

    def send_long_jobs(self) -> set[int]:
        """Sends three jobs: one ends during the fault, one fails during it, and one outlasts it."""
        return self._write(
            [
                Job(next(self._numbers), gate=Gate.DURING),
                Job(next(self._numbers), gate=Gate.DURING, fails_once=self._library.retries),
                Job(next(self._numbers), gate=Gate.AFTER),
            ]
        )

    @contextlib.contextmanager
    def sending_steadily(self, *, is_mixed: bool) -> Iterator[None]:
        """Sends a few jobs per second while the context is open."""
        stopping = threading.Event()

        def keep_sending() -> None:
            while not stopping.wait(1 / _STEADY_JOBS_PER_S):
                self.send(1, is_mixed=is_mixed)

        thread = threading.Thread(target=keep_sending)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()

    def open_gate(self, gate: Gate, *, after_s: float = 0.0) -> None:
        """Lets the jobs that wait for this gate end after some seconds. Returns at once."""
        threading.Timer(after_s, (self._directory / gate).touch).start()

    def close(self) -> None:
        """Lets the producer exit after its last call."""
        self._input.close()

    def _vary(self, job: Job) -> Job:
        position = job.number % _MIX_PERIOD
        if position == 0 and self._library.schedules:
            return job._replace(delay_s=_DELAY_S)
        if position == _MIX_PERIOD // 2 and self._library.retries:
            return job._replace(fails_once=True)
        return job

    def _write(self, jobs: list[Job]) -> set[int]:
        jobs = [job._replace(retry_s=self.retry_s) for job in jobs]
        numbers = {job.number for job in jobs}
        with self._lock:
            self.sent |= numbers
            self._input.write("".join(f"{json.dumps(job._asdict())}\n" for job in jobs).encode())
            self._input.flush()
        return numbers
