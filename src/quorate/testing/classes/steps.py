"""Splits the execution of a user's class into steps that can be compared between nodes.

A step is one command, the timers that one log entry fires, or a version change. All nodes execute
the same sequence of steps. A step is identified by its place in the log, which is the same on every
node and in every process.
"""

import contextvars
import hashlib
import sys
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from quorate.classes.errors import UnstorableError
from quorate.classes.host import ClassHost
from quorate.classes.machine import ClassMachine
from quorate.classes.replicated import Replicated
from quorate.replica.state_machine import Place, SnapshotRefusedError
from quorate.simulator.checks.history import RecordedAppend
from quorate.simulator.violations import HistoryError
from quorate.testing.classes.frozen_copies import FrozenCopy

_TAG = b"\xc1"
_NUMBER_BYTES = 4


def tag(command: bytes, number: int) -> bytes:
    """Prefixes a command with its call number, so that identical commands can be told apart."""
    return _TAG + number.to_bytes(_NUMBER_BYTES) + command


def _untag(tagged: bytes) -> tuple[bytes, int]:
    """Reverses `tag`: returns the command and its call number."""
    assert tagged.startswith(_TAG), "all commands of a simulation come from its clients"
    return tagged[1 + _NUMBER_BYTES :], int.from_bytes(tagged[1 : 1 + _NUMBER_BYTES])


class StepInput(NamedTuple):
    """A step that a state machine is about to execute."""

    place: Place
    """The entry, and the position in it. Timers have position 0."""
    run: Callable[[], bytes | None]
    """Executes the step; returns the reply if it is a command."""
    call: int = 0
    """The number of the command's call."""


def _isolated(
    step: Callable[..., bytes | None], *args: object, **kwargs: object
) -> Callable[[], bytes | None]:
    """Binds a step so that it ignores the test's decimal context (`quorate.classes.decimals`)."""
    return lambda: contextvars.Context().run(step, *args, **kwargs)


class SteppedMachine(ClassMachine):
    """A `ClassMachine` that executes each step through the callback `run_step`."""

    def __init__(
        self, host: ClassHost, run_step: Callable[[SteppedMachine, StepInput], bytes | None]
    ) -> None:
        super().__init__(host)
        self.place = Place(0, 0)
        """The place of the last executed step."""
        self._run_step = run_step
        self._entry = {"index": 0, "date_ms": 0, "level": 1}

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        self.place = Place(index, 0)
        self._entry = {"index": index, "date_ms": date_ms, "level": level}
        self._run_step(self, StepInput(self.place, _isolated(super().enter, **self._entry)))

    def declare(self, declaration: bytes) -> None:
        self._run_step(self, StepInput(self._next_place(), _isolated(super().declare, declaration)))

    def apply(self, command: bytes) -> bytes:
        command, call = _untag(command)
        run = _isolated(super().apply, command)
        reply = self._run_step(self, StepInput(self._next_place(), run, call))
        assert reply is not None
        return reply

    def restore(self, section: bytes) -> None:
        self.place = Place(self.place.entry, sys.maxsize)  # a snapshot holds its whole last entry
        super().restore(section)

    def copier(self, host: ClassHost) -> Callable[[], ClassMachine]:
        """Takes a snapshot, and returns a function that loads it into a new machine."""
        entry, sections = self._entry, list(filter(None, self.snapshot()))

        def new_copy() -> ClassMachine:
            copy = ClassMachine(host)
            copy.enter(**entry)
            for section in sections:
                copy.restore(section)
            return copy

        return new_copy

    def _next_place(self) -> Place:
        self.place = Place(self.place.entry, self.place.position + 1)
        return self.place


class StepOutcome(NamedTuple):
    """The results of a step, which must be the same wherever the step is executed."""

    reply: bytes
    """A checksum of the reply."""
    state: bytes
    """The digest of the state afterwards."""

    @classmethod
    def of(cls, machine: ClassMachine, reply: bytes | None) -> StepOutcome:
        return cls(hashlib.sha256(reply or b"").digest(), digest_of(machine))


def digest_of(machine: ClassMachine) -> bytes:
    """Returns the state's digest, or empty bytes if the state cannot be stored in a snapshot."""
    try:
        return machine.digest()
    except UnstorableError, SnapshotRefusedError:
        return b""


class ExecutedStep(msgspec.Struct, kw_only=True, eq=False):
    """A step, as the first node executed it."""

    place: Place
    text: str
    """A description of the step, such as `transfer('a', 'b', 5)`."""
    result: str
    """The result or exception as text; empty if there is neither."""
    at_us: int
    node: int
    call: RecordedAppend | None
    """The client's call; None unless the step is a command."""
    length: int
    """The length of `CallLog.value` afterwards."""
    outcome: StepOutcome
    frozen: FrozenCopy
    """The state afterwards."""
    classes: list[type[Replicated]]
    """The versions of the class that have executed the step so far."""


class MistakeError(HistoryError):
    """The simulation found a bug in the user's class or in a client.

    Args:
        text: what went wrong, and what to do about it.
        calls: the calls to highlight on the run's web page.
        step: the step that caused the failure, if there is one.
        is_conclusive: whether this is a root cause, rather than a possible consequence of the order
            of a set.
    """

    def __init__(
        self,
        text: str,
        *calls: object,
        step: ExecutedStep | None = None,
        is_conclusive: bool = False,
    ) -> None:
        super().__init__(text, *calls, *([step.call] if step and step.call else []))
        self.step = step
        self.is_conclusive = is_conclusive
