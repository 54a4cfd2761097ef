"""Runs many lab tests: in parallel on all cores in virtual time, or sequentially in real time.

A `Record` saves the outcomes in a JSON Lines file, so that an interrupted run can be resumed. An
outcome is only valid for the code that produced it, so each line includes a checksum of the code.
"""

import gc
import os
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Self

import msgspec

import quorate
from quorate.checker.history import pack
from quorate.codec import crc32c
from quorate.lab.environment.world import Edition
from quorate.lab.runner import (
    ClockKind,
    Judgement,
    LabOutcome,
    UnjudgedRun,
    judge,
    judge_packed,
    run_scenario,
)
from quorate.lab.suite import find
from quorate.simulator.workers import prepare_worker, processes, run_on_all_cores

_YOUNG_OBJECTS = 50_000
"""The garbage collector's threshold, as in a server. It would otherwise keep scanning histories."""
_JUDGE_NICENESS = 10
"""Keeps the process that checks histories from slowing down a test that runs in real time."""


class PlannedRun(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of one test run. In virtual time, equal parameters give identical runs."""

    name: str
    variant: str
    seed: int
    clock: ClockKind
    edition: Edition

    @property
    def command(self) -> str:
        """The command line that repeats this test run."""
        words = ["quorate lab", self.name, f"--variant {self.variant}", f"--seed {self.seed}"]
        if self.clock is not ClockKind.VIRTUAL:
            words.append(f"--clock {self.clock}")
        if self.edition is not Edition.Y2018:
            words.append(f"--edition {self.edition}")
        return " ".join(words)


Report = Callable[[PlannedRun, str], None]
"""A callback that receives a test run and each line of its output."""


def run_planned(
    plan: Sequence[PlannedRun], report: Report
) -> Iterator[tuple[PlannedRun, LabOutcome]]:
    """Runs tests, and yields each outcome as soon as it is final, in any order.

    Args:
        plan: the test runs, either all in virtual time or all in real time.
        report: called for each line of output as it appears, unless other processes run the tests.
    """
    if any(planned.clock is ClockKind.REAL for planned in plan):
        return run_one_after_another(plan, lambda planned: _play(planned, report))
    if len(plan) > 1:
        return run_on_all_cores(plan, _run)
    return ((planned, _run(planned, report)) for planned in plan)


def run_one_after_another(
    plan: Sequence[PlannedRun],
    play: Callable[[PlannedRun], UnjudgedRun],
    judge: Callable[[list[bytes]], Judgement] = judge_packed,
) -> Iterator[tuple[PlannedRun, LabOutcome]]:
    """Runs tests in this process, while a second process checks the finished tests' histories."""
    with processes(1, _prepare_judge) as executor:
        unjudged: deque[tuple[PlannedRun, LabOutcome, Future[Judgement]]] = deque()
        for planned in plan:
            run = play(planned)
            if run.histories:
                packed = list(map(pack, run.histories))
                unjudged.append((planned, run.outcome, executor.submit(judge, packed)))
            else:
                yield planned, run.outcome
            del run  # frees its histories before the next test runs
            while unjudged and unjudged[0][2].done():
                yield _judged(*unjudged.popleft())
        while unjudged:
            yield _judged(*unjudged.popleft())


def _judged(
    planned: PlannedRun, outcome: LabOutcome, judgement: Future[Judgement]
) -> tuple[PlannedRun, LabOutcome]:
    return planned, judgement.result().applied_to(outcome)


def _run(planned: PlannedRun, report: Report = lambda _planned, _line: None) -> LabOutcome:
    run = _play(planned, report)
    return judge(run.histories).applied_to(run.outcome)


def _play(planned: PlannedRun, report: Report) -> UnjudgedRun:
    gc.set_threshold(_YOUNG_OBJECTS)
    try:
        return run_scenario(
            find(planned.name, planned.variant),
            seed=planned.seed,
            clock=planned.clock,
            edition=planned.edition,
            report=partial(report, planned),
        )
    except Exception as error:
        error.add_note(f"run this again with: {planned.command}")
        raise


def _prepare_judge(lifeline: Connection) -> None:
    prepare_worker(lifeline)
    os.nice(_JUDGE_NICENESS)


# ---------------------------------------------------------------------- the record


class _Line(msgspec.Struct, frozen=True):
    code: str
    job: PlannedRun  # saved records use this field name
    outcome: LabOutcome


_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(_Line)


def _code_checksum() -> str:
    """Returns a checksum of all modules of this package."""
    package = Path(quorate.__file__).parent
    checksum = 0
    for path in sorted(package.rglob("*.py")):
        name = path.relative_to(package).as_posix().encode()
        checksum = crc32c.extend(checksum, name + b"\0" + path.read_bytes())
    return f"{checksum:08x}"


class Record:
    """A file of test outcomes. Each new outcome is appended immediately.

    Raises:
        ValueError: the file contains something other than outcomes.
        OSError: the file cannot be read or written.
    """

    def __init__(self, path: Path) -> None:
        self.done: dict[PlannedRun, LabOutcome] = {}
        """The saved outcomes that the current version of the code produced."""
        self._code = _code_checksum()
        if path.exists():
            self._read(path)
        self._file = path.open("ab")

    def _read(self, path: Path) -> None:
        for line in path.read_bytes().splitlines(keepends=True):
            if not line.endswith(b"\n"):  # an interrupted run left a partial line
                with path.open("r+b") as file:
                    file.truncate(path.stat().st_size - len(line))
                return
            try:
                entry = _decoder.decode(line)
            except msgspec.DecodeError as error:
                raise ValueError(f"{path} is not a record of `quorate lab`: {error}") from error
            if entry.code == self._code:
                self.done[entry.job] = entry.outcome

    def add(self, planned: PlannedRun, outcome: LabOutcome) -> None:
        self._file.write(_encoder.encode(_Line(self._code, planned, outcome)) + b"\n")
        self._file.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()
