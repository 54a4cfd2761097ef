"""Runs one lab test in virtual or real time, and checks its client histories for linearizability.

The linearizability check uses CPU time, so it runs separately after the test.
"""

import enum
import tempfile
import traceback
from collections.abc import Callable, Iterable
from typing import Self

import msgspec

from quorate.checker import KeyVerdict, Operation, Outcome, check
from quorate.checker.explanation import explained
from quorate.checker.history import unpack
from quorate.checker.page import render
from quorate.client.core.errors import ClerkError
from quorate.lab.environment.costs import NOTHING, VIRTUAL
from quorate.lab.environment.world import (
    SECOND_US,
    CheckFailedError,
    Edition,
    LabWorld,
    PartResult,
    Scenario,
)
from quorate.simulator.machines.scheduler import RealTime, Scheduler, VirtualTime
from quorate.simulator.machines.tasks import Tasks
from quorate.simulator.violations import LivenessError

HUNG_AFTER_US = 600 * SECOND_US
"""The course's limit for a whole package of tests; here it is the limit for a single test."""


class ClockKind(enum.StrEnum):
    """Whether the clock jumps to the next event or follows real time."""

    VIRTUAL = "virtual"
    REAL = "real"


class LabOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one run of one test."""

    name: str
    variant: str
    seed: int
    lines: list[str]
    """The test's output lines, in the course's format."""
    results: list[PartResult]
    failure: str | None
    """The course's message for the failed check, or None if the test passed."""
    details: str
    """The traceback of a failed assertion, or the explanation of a non-linearizable history.

    Empty if one of the course's own checks failed.
    """
    duration_us: int
    """The run's duration on the test's clock."""
    trace: int
    """A checksum of all calls and replies, equal for two runs of one seed; 0 in real time."""
    judged: int = 0
    """The number of client operations that were verified as linearizable."""
    largest_raft_state: int = 0
    """The largest Raft state that a size check found, in bytes, or 0 if there was no check."""


class UnjudgedRun(msgspec.Struct, frozen=True, kw_only=True):
    """A run that has ended, but whose histories are still to be checked."""

    outcome: LabOutcome
    """The preliminary outcome. Checking the histories may still turn it into a failure."""
    histories: list[list[Operation]]
    """What the clients did; empty if the run has failed."""


def run_scenario(
    scenario: Scenario,
    *,
    seed: int,
    clock: ClockKind,
    edition: Edition,
    report: Callable[[str], None] = lambda _: None,
) -> UnjudgedRun:
    """Runs one test to completion, without checking its histories.

    Args:
        report: called with each line of output as soon as the test produces it.

    Raises:
        Exception: the test raised something other than a failed check, a failed assertion or a
            clerk's error.
    """
    lines: list[str] = []

    def keep_and_report(line: str) -> None:
        lines.append(line)
        report(line)

    is_virtual = clock is ClockKind.VIRTUAL
    tasks = Tasks(Scheduler(VirtualTime() if is_virtual else RealTime()))
    world = LabWorld(
        tasks,
        seed=seed,
        costs=VIRTUAL if is_virtual else NOTHING,
        edition=edition,
        report=keep_and_report,
        takes_snapshots=scenario.takes_snapshots,
    )
    failure, details = None, ""
    tasks.spawn(_fail_if_hung(world))
    try:
        tasks.run(scenario.run(world))
        world.check_time()
    except (CheckFailedError, LivenessError) as error:
        failure = str(error)
    except ClerkError as error:
        failure = f"a clerk's call failed: {error}"
    except AssertionError as error:
        failure = f"an assertion of the product failed: {error}"
        details = "".join(traceback.format_exception(error))
    finally:
        world.network.close()
        tasks.cancel_all()
    outcome = LabOutcome(
        name=scenario.name,
        variant=scenario.variant,
        seed=seed,
        lines=lines,
        results=world.results,
        failure=failure,
        details=details,
        duration_us=tasks.now,
        trace=world.network.trace.checksum,
        largest_raft_state=world.largest_raft_state,
    )
    return UnjudgedRun(outcome=outcome, histories=world.histories if failure is None else [])


async def _fail_if_hung(world: LabWorld) -> None:
    await world.tasks.sleep(HUNG_AFTER_US)
    raise CheckFailedError("test hung: it did not end within 600 seconds")


# ---------------------------------------------------------------------- checking the histories

_FAILURES = {
    Outcome.ILLEGAL: "history is not linearizable",
    # Stricter than the course, where a history that is not decided in time passes.
    Outcome.UNKNOWN: "linearizability check reached its limit",
}


class Judgement(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking all histories of one run."""

    operations: int
    failure: str | None
    """The failure in the course's words; None if all histories are linearizable."""
    details: str
    """A multi-line explanation of the first history that is not linearizable."""

    @classmethod
    def on(
        cls,
        histories: Iterable[list[Operation]],
        describe: Callable[[KeyVerdict], str] = explained,
    ) -> Self:
        """Checks the histories one by one, up to the first that is not linearizable."""
        operations = 0
        for history in histories:
            operations += len(history)
            verdict = check(history)
            if verdict.worst is not None:
                return cls(
                    operations=operations,
                    failure=_FAILURES[verdict.outcome],
                    details=describe(verdict.worst),
                )
        return cls(operations=operations, failure=None, details="")

    def applied_to(self, outcome: LabOutcome) -> LabOutcome:
        """Returns the final outcome of the run."""
        if self.failure is None:
            return msgspec.structs.replace(outcome, judged=self.operations)
        return msgspec.structs.replace(outcome, failure=self.failure, details=self.details)


def judge(histories: Iterable[list[Operation]]) -> Judgement:
    """Checks the histories of one run, and writes a web page for the first that fails."""
    return Judgement.on(histories, _explained_with_page)


def judge_packed(histories: Iterable[bytes]) -> Judgement:
    """Checks histories that another process has packed."""
    return judge(map(unpack, histories))


def _explained_with_page(verdict: KeyVerdict) -> str:
    with tempfile.NamedTemporaryFile(
        "w", encoding="utf-8", prefix="quorate-lab-", suffix=".html", delete=False
    ) as page:
        page.write(render(verdict))
    return f"{explained(verdict)}\ninfo: wrote history visualization to {page.name}"
