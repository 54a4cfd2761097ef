"""Runs one test of the lab, in virtual or in real time.

What its clients saw is checked afterwards (`judgement`), since that takes processor time.
"""

import enum
import traceback
from collections.abc import Callable

import msgspec

from quorate.client.core.errors import ClerkError
from quorate.testing.checker import Operation
from quorate.testing.lab.environment.costs import NOTHING, VIRTUAL
from quorate.testing.lab.environment.edition import SECOND_US, Edition, PartResult
from quorate.testing.lab.environment.world import CheckFailedError, LabWorld, Scenario
from quorate.testing.simulator.machines.scheduler import RealTime, Scheduler, VirtualTime
from quorate.testing.simulator.machines.tasks import Tasks
from quorate.testing.simulator.violations import LivenessError

HUNG_AFTER_US = 600 * SECOND_US
"""The course's limit for a whole package of tests; here it is the limit for a single test."""


class ClockKind(enum.StrEnum):
    """Whether the clock jumps to the next event, or runs like any other."""

    VIRTUAL = "virtual"
    REAL = "real"


class LabOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one run of one test.

    Attributes:
        name: the name of the scenario.
        variant: the variant of the scenario.
        seed: the seed of the run.
        lines: what the course prints, in order.
        results: the measurements of the passed parts.
        failure: the failed check in the course's words; None if the test has passed.
        details: the traceback of a failed assertion, or where a history broke; empty if one of the
            course's checks has failed.
        duration_us: its duration on the test's own clock.
        trace: a checksum of all calls and replies, equal for two runs of one seed; 0 in real time.
        judged: how many operations of clients were found linearizable.
        largest_raft_state: the most bytes of Raft state that a size check has found on a server;
            0 if the test does not check sizes.
    """

    name: str
    variant: str
    seed: int
    lines: list[str]
    results: list[PartResult]
    failure: str | None
    details: str
    duration_us: int
    trace: int
    judged: int = 0
    largest_raft_state: int = 0


class UnjudgedRun(msgspec.Struct, frozen=True, kw_only=True):
    """A run that has ended, but whose histories are still to be checked.

    Attributes:
        outcome: preliminary: the histories may turn it into a failure.
        histories: what the clients did; empty if the run has failed.
    """

    outcome: LabOutcome
    histories: list[list[Operation]]


def run_scenario(
    scenario: Scenario,
    *,
    seed: int,
    clock: ClockKind,
    edition: Edition,
    report: Callable[[str], None] = lambda _: None,
) -> UnjudgedRun:
    """Runs one test to its end, without checking its histories.

    Args:
        scenario: the test.
        seed: decides everything random.
        clock: virtual or real.
        edition: the edition of the course.
        report: is called with each line of the course as soon as it is printed.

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
