"""The truth about the jobs: a file outside both systems, to which all processes append lines.

A line has a time of `CLOCK_MONOTONIC`, an event, the number of a job and a detail:

    accepted     the producer's call has returned. Detail: how often the job was sent.
    ran          the job's function has run. Detail: the id that the program gave this copy.
    redelivered  the program has marked the following run as a repetition.
    held         at the end, the program still keeps the job for a worker. Detail: where.
    state        at the end, Celery's result backend has a state for the job. Detail: the state.
    error        a producer's call has failed, or a worker has reported an error. It has no job.

Two events show which jobs a kill has interrupted:

    started      a job that takes time has started; `ran` marks its end. Detail: the process id.
    killed       the benchmark has killed a worker. It has no job. Detail: the process id.

Three more events show where Celery, which takes its jobs with a plain pop, has lost one:

    pushed       at the end, the data has the bit that was set in one transaction with the push.
    received     a reply to BRPOP has brought the job to a worker. RQ records its moves so too.
    unanswered   a BRPOP has ended without a reply. It has no job.

The applications in `defaults/` also record these events:

    called       the producer has started its call.
    rejected     the producer's call has failed. Detail: how often the job was sent.
    started      as above, but the detail is the worker's number.
    failed       the job's function has raised an error on purpose, so that the library retries it.

The applications in `rates/` record `called` and `ran`, and `started` for a job that has to wait.
Celery's application there also records these events:

    ready        a worker has started, or the monitor has received its first event. It has no job.
    received     a worker has taken a scheduled job.
    monitored    the monitor has received all of the job's events.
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
ACKNOWLEDGEMENT_S = 0.5
"""A job that ended this shortly before a kill may not have been acknowledged yet."""


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def record(event: str, job: int = NO_JOB, detail: object = "-") -> None:
    """Appends a line in one write, so that a kill of this process loses nothing."""
    _append(Path(os.environ[PATH_VARIABLE]), event, job, detail)


def _append(path: Path, event: str, job: int, detail: object) -> None:
    with path.open("ab", buffering=0) as file:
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

    def record_kill(self, pid: int) -> None:
        _append(self.path, "killed", NO_JOB, pid)

    def is_busy(self, pid: int) -> bool:
        """Whether this process has started a job that has not ended."""
        started, ran = self._events["started"], self._events["ran"]
        return any(started[job][-1].detail == str(pid) for job in started.keys() - ran.keys())

    def workers_since(self, time_s: float) -> set[int]:
        """Returns the ids of the processes that have started a job after this time."""
        latest = (lines[-1] for lines in self._events["started"].values())
        return {int(line.detail) for line in latest if line.time_s > time_s}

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

    def backlog(self, jobs: range, time_s: float) -> int:
        """Returns how many jobs were accepted by this time, and first ran later."""
        accepted, ran = self._events["accepted"], self._events["ran"]
        return sum(
            accepted[job][0].time_s <= time_s < ran[job][0].time_s for job in jobs if job in ran
        )

    def held(self, jobs: range) -> Counter[str]:
        """Counts the jobs that have not run but are not lost, by the place where they are."""
        held = self._events["held"]
        return Counter(held[job][0].detail for job in self._not_run(jobs) if job in held)

    def lost(self, jobs: range, *, pops_plainly: bool) -> Counter[str]:
        """Counts the accepted jobs that have not run and are kept nowhere, by cause."""
        lost = [job for job in self._not_run(jobs) if job not in self._events["held"]]
        causes: Counter[str] = Counter()
        unanswered_pops = len(self._events["unanswered"].get(NO_JOB, ())) + len(self._kills_s())
        for job in lost:
            if self._interruptions(job):
                causes["running on a killed worker"] += 1
            elif not pops_plainly:
                causes["never started"] += 1
            elif job not in self._events["pushed"]:
                causes["gone from the data"] += 1
            elif job in self._events["received"]:
                causes["dropped by its worker"] += 1
            elif causes["pop in flight"] < unanswered_pops:
                causes["pop in flight"] += 1
            else:
                causes["unexplained"] += 1
        return causes

    def missed(self, jobs: range) -> Counter[str]:
        """Counts the jobs that have left their queue but not run, by whether a worker got them.

        Sidekiq records no `received`, so all of its missed jobs count as not received.
        """
        held, received = self._events["held"], self._events["received"]
        return Counter(
            "received" if job in received else "not received"
            for job in self._not_run(jobs)
            if job not in held or held[job][0].detail != "queued"
        )

    def rerun(self, jobs: range) -> int:
        """Counts the jobs that started again only because their worker was killed."""
        return sum(0 < self._extra_runs(job) <= self._interruptions(job) for job in jobs)

    def repeated(self, jobs: range) -> Counter[str]:
        """Counts the jobs that have run more often than kills explain, by cause."""
        repeated = (job for job in jobs if self._extra_runs(job) > self._interruptions(job))
        return Counter(map(self._why_repeated, repeated))

    def _extra_runs(self, job: int) -> int:
        return max(len(self._events[event].get(job, ())) for event in ("started", "ran")) - 1

    def _kills_s(self) -> dict[str, float]:
        return {line.detail: line.time_s for line in self._events["killed"].get(NO_JOB, ())}

    def _interruptions(self, job: int) -> int:
        """Counts the workers that were killed while they were running or acknowledging a job."""
        kills_s, ends = self._kills_s(), self._events["ran"].get(job, ())
        return sum(
            not any(start_s < end.time_s < kills_s[pid] - ACKNOWLEDGEMENT_S for end in ends)
            for start_s, pid in self._events["started"].get(job, ())
            if pid in kills_s
        )

    def _why_repeated(self, job: int) -> str:
        copies = {line.detail for line in self._events["ran"].get(job, ())}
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
