"""The truth about the jobs: a file outside both systems, to which all processes append lines.

A line has a time of `CLOCK_MONOTONIC`, an event, the number of a job and a detail:

    accepted     the producer's call has returned. Detail: how often the job was sent.
    ran          the job's function has run. Detail: the id that the program gave this copy.
    redelivered  the program has marked the following run as a repetition.
    held         at the end, the program still keeps the job for a worker. Detail: where.
    error        a producer's call has failed, or a worker has reported an error. It has no job.

Three more events show where Celery, which takes its jobs with a plain pop, has lost one:

    pushed       at the end, the data has the bit that was set in one transaction with the push.
    received     a reply to BRPOP has brought the job to a worker.
    unanswered   a BRPOP has ended without a reply. It has no job.

The applications in `defaults/` record four more events:

    called       the producer has started its call.
    rejected     the producer's call has failed. Detail: how often the job was sent.
    started      the job's function has started; `ran` marks its end. Detail: the worker's number.
    failed       the job's function has raised an error on purpose, so that the library retries it.
"""

import bisect
import os
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

PATH_VARIABLE = "JOBS_LEDGER"
NO_JOB = -1


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def record(event: str, job: int = NO_JOB, detail: object = "-") -> None:
    """Appends a line in one write, so that a kill of this process loses nothing."""
    with Path(os.environ[PATH_VARIABLE]).open("ab", buffering=0) as file:
        file.write(f"{now_s():.6f} {event} {job} {detail}\n".encode())


class Line(NamedTuple):
    time_s: float
    detail: str


class Ledger:
    """Reads the file, and judges the jobs."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._offset = 0
        self._events: dict[str, dict[int, list[Line]]] = defaultdict(dict)
        path.touch()

    def read(self) -> None:
        """Reads the lines that were completed since the last call."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            data = file.read()
        end = data.rfind(b"\n") + 1
        self._offset += end
        for line in data[:end].decode().splitlines():
            time_s, event, job, detail = line.split()
            self._events[event].setdefault(int(job), []).append(Line(float(time_s), detail))

    def lines(self, event: str) -> Mapping[int, Sequence[Line]]:
        """Returns the lines with this event, by job."""
        return self._events[event]

    def times_s(self, event: str, jobs: range) -> list[float]:
        """Returns when this event has happened to these jobs, in ascending order."""
        lines = self._events[event]
        return sorted(line.time_s for job in jobs for line in lines.get(job, ()))

    def count(self, event: str, jobs: range) -> int:
        """Returns how many of these jobs have had this event."""
        return sum(job in jobs for job in self._events[event])

    def jobs_with(self, event: str) -> set[int]:
        return set(self._events[event])

    def jobs_per_s(self, jobs: range) -> float:
        """Returns the rate from the first accepted job to the last run."""
        return len(jobs) / (self.times_s("ran", jobs)[-1] - self.times_s("accepted", jobs)[0])

    @property
    def errors(self) -> int:
        return len(self._events["error"].get(NO_JOB, ()))

    def pauses_s(self, jobs: range, faults_s: Sequence[float]) -> list[float]:
        """Returns the longest time without a run, for each fault until the next one begins.

        A pause counts from its beginning, and only while the producer is still sending.
        """
        runs = self.times_s("ran", jobs)
        end_s = self.times_s("accepted", jobs)[-1]
        times = [*runs[: bisect.bisect(runs, end_s)], end_s]
        gaps = list(pairwise(times))
        return [
            max(
                (min(last, end) - first for first, last in gaps if last > start and first < end),
                default=0.0,
            )
            for start, end in pairwise([*faults_s, end_s])
        ]

    def held(self, jobs: range) -> Counter[str]:
        """Counts the jobs that have not run but are not lost, by the place where they are."""
        held = self._events["held"]
        return Counter(held[job][0].detail for job in self._not_run(jobs) if job in held)

    def lost(self, jobs: range, *, pops_plainly: bool) -> Counter[str]:
        """Counts the accepted jobs that have not run and are kept nowhere, by cause."""
        lost = [job for job in self._not_run(jobs) if job not in self._events["held"]]
        if not pops_plainly:
            return Counter("gone from the data" for _ in lost)
        causes: Counter[str] = Counter()
        unanswered_pops = len(self._events["unanswered"].get(NO_JOB, ()))
        for job in lost:
            if job not in self._events["pushed"]:
                causes["gone from the data"] += 1
            elif job in self._events["received"]:
                causes["dropped by its worker"] += 1
            elif causes["pop in flight"] < unanswered_pops:
                causes["pop in flight"] += 1
            else:
                causes["unexplained"] += 1
        return causes

    def repeated(self, jobs: range) -> Counter[str]:
        """Counts the jobs that have run more than once, by cause."""
        runs = self._events["ran"]
        return Counter(self._why_repeated(job) for job in jobs if len(runs.get(job, ())) > 1)

    def _why_repeated(self, job: int) -> str:
        copies = {line.detail for line in self._events["ran"][job]}
        if len(copies) > 1:
            return "sent again"
        if job in self._events["redelivered"]:
            return "redelivered"
        if any(int(line.detail) > 1 for line in self._events["accepted"].get(job, ())):
            return "sent again"
        return "pop rolled back"

    def _not_run(self, jobs: range) -> list[int]:
        accepted, ran = self._events["accepted"], self._events["ran"]
        return [job for job in jobs if job in accepted and job not in ran]
