"""Runs many tests of the lab: on all cores in virtual time, one after another in real time."""

import os
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from multiprocessing.connection import Connection

import msgspec

from quorate.testing.checker.packed_history import pack
from quorate.testing.lab.environment.edition import Edition
from quorate.testing.lab.judgement import Judgement, judge, judge_packed
from quorate.testing.lab.runner import ClockKind, LabOutcome, UnjudgedRun, run_scenario
from quorate.testing.lab.suite import find
from quorate.testing.workers import prepare_worker, processes, run_on_all_cores

_JUDGE_NICENESS = 10
"""Keeps the process that checks histories from slowing down a test that runs in real time."""


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """One run of one test. In virtual time two runs of equal jobs are equal."""

    name: str
    variant: str
    seed: int
    clock: ClockKind
    edition: Edition

    @property
    def command(self) -> str:
        """The command that runs this job again."""
        words = ["quorate lab", self.name, f"--variant {self.variant}", f"--seed {self.seed}"]
        if self.clock is not ClockKind.VIRTUAL:
            words.append(f"--clock {self.clock}")
        if self.edition is not Edition.Y2018:
            words.append(f"--edition {self.edition}")
        return " ".join(words)


Report = Callable[[Job, str], None]
"""Is called with each line of the course and the job that printed it."""


def run_jobs(jobs: Sequence[Job], report: Report) -> Iterator[tuple[Job, LabOutcome]]:
    """Runs jobs, and yields each outcome as soon as it is final, in any order.

    Args:
        jobs: all in virtual time, or all in real time.
        report: is called as soon as a line is printed, unless other processes run the jobs.
    """
    if any(job.clock is ClockKind.REAL for job in jobs):
        return run_one_after_another(jobs, lambda job: _play(job, report))
    if len(jobs) > 1:
        return run_on_all_cores(jobs, _run)
    return ((job, _run(job, report)) for job in jobs)


def run_one_after_another(
    jobs: Sequence[Job],
    play: Callable[[Job], UnjudgedRun],
    judge: Callable[[list[bytes]], Judgement] = judge_packed,
) -> Iterator[tuple[Job, LabOutcome]]:
    """Runs jobs in this process, while a second process checks the histories of earlier ones.

    Args:
        jobs: the jobs to run, in order.
        play: runs one job.
        judge: checks the packed histories of one job.
    """
    with processes(1, _prepare_judge) as executor:
        unjudged: deque[tuple[Job, LabOutcome, Future[Judgement]]] = deque()
        for job in jobs:
            run = play(job)
            if run.histories:
                packed = list(map(pack, run.histories))
                unjudged.append((job, run.outcome, executor.submit(judge, packed)))
            else:
                yield job, run.outcome
            del run  # frees its histories before the next test runs
            while unjudged and unjudged[0][2].done():
                yield _judged(*unjudged.popleft())
        while unjudged:
            yield _judged(*unjudged.popleft())


def _judged(job: Job, outcome: LabOutcome, judgement: Future[Judgement]) -> tuple[Job, LabOutcome]:
    return job, judgement.result().applied_to(outcome)


def _run(job: Job, report: Report = lambda _job, _line: None) -> LabOutcome:
    run = _play(job, report)
    return judge(run.histories).applied_to(run.outcome)


def _play(job: Job, report: Report) -> UnjudgedRun:
    try:
        return run_scenario(
            find(job.name, job.variant),
            seed=job.seed,
            clock=job.clock,
            edition=job.edition,
            report=partial(report, job),
        )
    except Exception as error:
        error.add_note(f"run this again with: {job.command}")
        raise


def _prepare_judge(lifeline: Connection) -> None:
    prepare_worker(lifeline)
    os.nice(_JUDGE_NICENESS)
