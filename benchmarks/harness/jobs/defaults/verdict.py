"""Finds the jobs that a trial has lost or repeated, and compares Quorate's counts with Redis's."""

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from benchmarks.harness.jobs.ledger import Ledger

_FINAL_PLACES = {"failed", "abandoned"}
"""A library does not run the jobs in these places again."""

Places = Mapping[int, Sequence[str]]
"""For each job that the library still stores, the place of each copy."""


class Harm(StrEnum):
    """What a fault can do to jobs and workers. `benchmarks.speed.worker_faults` has the terms."""

    LOST = "lost"
    DUPLICATED = "duplicated"
    STRANDED = "stranded"
    RERUN = "rerun"
    EXITS = "exits"


class Outcome(NamedTuple):
    """The result of one trial."""

    harm: Counter[Harm]
    accepted: int
    rejected: int
    longest_call_s: float


def places_since(ledger: Ledger, start_s: float) -> Places:
    """Returns what the inspection that started at this time has found."""
    places = {
        job: [line.detail for line in lines if line.time_s >= start_s]
        for job, lines in ledger.lines("held").items()
    }
    return {job: found for job, found in places.items() if found}


def unfinished_jobs(ledger: Ledger) -> set[int]:
    return ledger.jobs_with("accepted") - ledger.jobs_with("ran")


def pending_copies(places: Sequence[str]) -> int:
    """Returns how many of a job's stored copies the library will still run."""
    return sum(place not in _FINAL_PLACES for place in places)


def harmed_jobs(ledger: Ledger, places: Places) -> dict[Harm, list[int]]:
    unfinished = sorted(unfinished_jobs(ledger))
    called = sorted(ledger.jobs_with("called"))
    repeated = [job for job in called if _is_repeated(ledger, job, places.get(job, ()))]
    duplicated = [job for job in repeated if _was_enqueued_twice(ledger, job)]
    return {
        Harm.LOST: [job for job in unfinished if job not in places],
        Harm.DUPLICATED: duplicated,
        Harm.STRANDED: [job for job in unfinished if job in places],
        Harm.RERUN: [job for job in repeated if job not in duplicated],
    }


def _is_repeated(ledger: Ledger, job: int, places: Sequence[str]) -> bool:
    """Returns whether a job has run more than once or will do so, apart from its planned failure.

    A finished job that is still stored will run again, but perhaps only after an hour, which a
    trial cannot wait for.
    """
    started, failed = (len(ledger.lines(event).get(job, ())) for event in ("started", "failed"))
    needed_copies = 0 if job in ledger.lines("ran") else 1
    return started - failed > 1 or pending_copies(places) > needed_copies


def _was_enqueued_twice(ledger: Ledger, job: int) -> bool:
    """Returns whether a repeated job was duplicated by its producer's call, not by a worker."""
    if len({line.detail for line in ledger.lines("ran").get(job, ())}) > 1:
        return True  # the copies have different ids
    answers = [*ledger.lines("accepted").get(job, ()), *ledger.lines("rejected").get(job, ())]
    was_resent = any(int(line.detail) > 1 for line in answers)
    return was_resent and job not in ledger.lines("redelivered")


def longest_call_s(ledger: Ledger, *, since_s: float, end_s: float) -> float:
    """Returns the duration of the longest producer call that returned after `since_s`.

    A call that never returned counts until `end_s`.
    """
    answers = {**ledger.lines("accepted"), **ledger.lines("rejected")}
    spans = (
        (call.time_s, answers[job][0].time_s if job in answers else end_s)
        for job, (call,) in ledger.lines("called").items()
    )
    return max((last_s - first_s for first_s, last_s in spans if last_s >= since_s), default=0.0)


def violations(quorate: Sequence[Outcome], redis: Sequence[Outcome]) -> set[Harm]:
    """Returns the kinds of harm in Quorate's trials that break the rule.

    Without trials on Redis, only lost and duplicated jobs can be judged.
    """
    found = {harm for outcome in quorate for harm in +outcome.harm}
    # A worker that exits strands the jobs that it holds, so the exit is what is judged.
    if all(outcome.harm[Harm.EXITS] for outcome in quorate if outcome.harm[Harm.STRANDED]):
        found.discard(Harm.STRANDED)
    excused = {harm for outcome in redis for harm in +outcome.harm} if redis else set(Harm)
    return found - (excused - {Harm.LOST, Harm.DUPLICATED})
