"""The program of another process: it applies logs to a class, and returns each step's outcome.

Its argument is a list of `ClassSource`s. It reads a list of `ReplayJob`s from its standard input,
and writes to its standard output, for each job, the places and outcomes of the steps.
"""

import os
import sys
from typing import NamedTuple

import msgspec

from quorate.classes.host import ClassHost
from quorate.raft.entry import Entry
from quorate.replica.failures import Place
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.testing.classes.importing import ClassSource, import_class
from quorate.testing.classes.steps import StepInput, StepOutcome, SteppedMachine
from quorate.wire.announcement import LEVELS

IN_REPLAYER = "QUORATE_IN_REPLAYER"
"""This variable is set in such a process."""

Outcomes = list[tuple[Place, StepOutcome]]


class ReplayJob(NamedTuple):
    """A log, and the position of the class that applies it among the sources."""

    cls: int
    entries: list[Entry]


def _replay(host: ClassHost, entries: list[Entry]) -> Outcomes:
    outcomes: Outcomes = []

    def run_step(machine: SteppedMachine, step: StepInput) -> bytes | None:
        changes = machine.changes
        reply = step.run()
        if step.place.position > 0 or machine.changes != changes:
            outcomes.append((step.place, StepOutcome.of(machine, reply)))
        return reply

    state = ReplicatedState(
        SteppedMachine(host, run_step), SessionTable(SessionLimits()), latest_level=LEVELS.highest
    )
    for entry in entries:
        state.apply(entry)
    return outcomes


def _main() -> None:
    sources = msgspec.json.decode(sys.argv.pop(), type=list[ClassSource])
    with os.fdopen(os.dup(sys.stdout.fileno()), "wb") as output:
        with open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - no path of a file
            os.dup2(nowhere.fileno(), sys.stdout.fileno())  # the class may print
        hosts = [ClassHost(import_class(each), report=lambda _: None) for each in sources]
        jobs = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=list[ReplayJob])
        output.write(msgspec.msgpack.encode([_replay(hosts[cls], log) for cls, log in jobs]))


if __name__ == "__main__":
    _main()
