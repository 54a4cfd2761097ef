"""What the clients of this package share: numbers for their writes, and the meaning of errors."""

import random
from collections import Counter
from collections.abc import Callable, Generator
from typing import Any, TypeVar

from quorate.client.core.clerk.operations import Operation
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    LockLostError,
    LockTimeoutError,
    NotExecutedError,
    OutcomeUnknownError,
    OutOfMemoryError,
    PositionTooOldError,
    ReplyLostError,
    SessionExpiredError,
    TooManySessionsError,
    UnavailableError,
)
from quorate.testing.simulator.checks.numbered_write import NumberedWrite
from quorate.testing.simulator.cluster import SimulatedCluster
from quorate.testing.simulator.errors import HistoryError
from quorate.testing.simulator.machines.stream import Dial
from quorate.testing.simulator.run import RunOptions

Result = TypeVar("Result")
Wait = Callable[[Callable[[object], None]], None]
"""Begins a wait. Its argument resumes the program with a result."""
Program = Generator[Operation[Any] | int | Wait, Any, Result]
"""Yields an operation, and gets its result or its error; or the longest time of a pause; or a
wait."""

PAUSE_US = 100_000
"""The longest usual pause between two calls of a client."""

_CAUSED_BY_FAULTS = frozenset(
    {
        LockLostError,
        LockTimeoutError,
        NotExecutedError,
        OutcomeUnknownError,
        OutOfMemoryError,
        ReplyLostError,
        SessionExpiredError,
        TooManySessionsError,
        UnavailableError,
    }
)


class CoordinationRun:
    """The surroundings of the clients in one run.

    Attributes:
        counts: how often each event happened, by name.
        writes: how many numbered writes have begun.
    """

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        self.cluster = cluster
        self.scheduler = cluster.scheduler
        self.dial = dial
        self.options = options
        self.rng = random.Random(f"coordination of {options.seed}")
        self.counts = Counter[str]()
        self.writes = 0

    @property
    def now(self) -> int:
        return self.scheduler.now

    def begin_write(self) -> NumberedWrite:
        self.writes += 1
        return NumberedWrite(self.writes, self.now)

    def record(self, write: NumberedWrite, program: Program[object]) -> Program[ClerkError | None]:
        """Runs the calls of a write, and records its outcome. Returns its error, if any."""
        try:
            yield from program
        except ClerkError as error:
            self.check_error(error)
            write.is_refused = isinstance(error, NotExecutedError | LockLostError)
            return error
        write.ended = self.now
        return None

    def attempt(self, program: Program[Any]) -> Program[bool]:
        """Runs a program; returns False if a fault ends it. Passes `PositionTooOldError` on."""
        try:
            yield from program
        except PositionTooOldError:
            raise
        except ClerkError as error:
            self.check_error(error)
            return False
        return True

    def check_error(self, error: Exception) -> None:
        """Raises `HistoryError` for an error that no fault explains."""
        is_too_early = self.options.upgrade and isinstance(error, CommandError)
        if type(error) not in _CAUSED_BY_FAULTS and not is_too_early:
            raise HistoryError(f"a call has ended with {error!r}") from error


def call(operation: Operation[Result]) -> Program[Result]:
    result: Result = yield operation
    return result


def numbers_in(reply: object) -> list[int]:
    assert isinstance(reply, list), reply
    return [int(each) for each in reply]
