"""Executes single runs for `quorate swarm`, and reduces a failed run to a smaller reproduction."""

import contextlib
import re
import time
import traceback
from pathlib import Path

import msgspec

from quorate.simulator.cluster import SECOND_US
from quorate.simulator.recording import Recording, RunRecorder
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.rare_events import count_rare_events
from quorate.verification.swarm.world import RunReport, World


class RunFailure(msgspec.Struct, frozen=True, kw_only=True):
    """How a run failed."""

    kind: str
    """The name of the exception."""
    text: str
    where: str
    """The file and line that raised the exception."""
    at_us: int
    """The time of the failure, in virtual microseconds."""
    faults: tuple[str, ...]
    """The kinds of faults that had happened."""
    clients: tuple[str, ...]


class RunResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one run."""

    options: RunOptions
    report: RunReport | None
    """What happened in the run; None if it failed."""
    failure: RunFailure | None
    """How the run failed; None if it passed."""
    faults: dict[str, int]
    """How often each kind of fault happened."""
    rare_events: dict[str, int]
    cpu_s: float


def simulate(options: RunOptions) -> RunResult:
    """Simulates a run until it ends or fails."""
    begun = time.process_time()
    report: RunReport | None = None
    failure: RunFailure | None = None
    with count_rare_events() as rare_events:
        world = World(options)
        try:
            report = world.run()
        except Exception as error:  # noqa: BLE001 - whatever the product raises is a failure of it
            failure = _failure(error, world)
    return RunResult(
        options=options,
        report=report,
        failure=failure,
        faults=world.faults,
        rare_events=dict(rare_events),
        cpu_s=time.process_time() - begun,
    )


def record(options: RunOptions) -> Recording:
    """Simulates a run until it ends or fails, and returns a recording of it."""
    recorder = RunRecorder()
    with contextlib.suppress(Exception):  # the recording contains the failure
        World(options, recorder).run()
    return recorder.recording()


def _failure(error: Exception, world: World) -> RunFailure:
    (where,) = traceback.extract_tb(error.__traceback__)[-1:]
    return RunFailure(
        kind=type(error).__name__,
        text=str(error) or (where.line or ""),
        where=f"{Path(where.filename).name}:{where.lineno}",
        at_us=world.now,
        faults=tuple(world.faults),
        clients=world.clients,
    )


def shrink(failed: RunResult) -> RunResult:
    """Returns the smallest run found that fails in the same way; perhaps the given one.

    The smaller run ends right after the failure, and leaves out every kind of fault and every
    client that the failure does not need. Two failures are the same if the same line of code raised
    them.
    """
    assert failed.failure is not None
    smallest = failed
    seconds = failed.failure.at_us // SECOND_US + 1
    if seconds < failed.options.seconds:
        smallest = _smaller_of(smallest, msgspec.structs.replace(failed.options, seconds=seconds))
    for name in (*failed.failure.faults, *failed.failure.clients):
        if name not in smallest.options.without:
            without = tuple(sorted((*smallest.options.without, name)))
            smallest = _smaller_of(
                smallest, msgspec.structs.replace(smallest.options, without=without)
            )
    return smallest


def _smaller_of(known: RunResult, candidate: RunOptions) -> RunResult:
    result = simulate(candidate)
    return result if _signature(result) == _signature(known) else known


def _signature(result: RunResult) -> tuple[str, str, str] | None:
    """Returns a value that is equal for failures of the same kind.

    It includes the start of the message, because a single line of code checks several guarantees at
    the end of a run.
    """
    failure = result.failure
    if failure is None:
        return None
    return failure.kind, failure.where, re.sub(r"\d+", "", failure.text)[:60]
