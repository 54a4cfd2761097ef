"""What a blocking call waits for. The definition of its command finds it in the arguments.

The function of a blocking command is the form that does not wait: it answers nil if there is
nothing. The waiting is done by the node (`node.blocking`), which knows only the `Demand`.
"""

import enum
import math
from collections.abc import Callable
from typing import Final

from quorate.kv.errors import RefusedError
from quorate.protocol.doubles import parse_double
from quorate.protocol.integers import MAX_INTEGER, plain_number

_SAFE_SECONDS: Final = 1_000_000_000
_LONGEST_TIMEOUT_MS: Final = MAX_INTEGER - 2**41
"""Redis refuses a timeout that overflows when the Unix time is added."""

Probe = tuple[bytes, ...]
"""A call of an internal read on one key: its name, the key, and further arguments."""


class Side(enum.IntEnum):
    """Where a pop takes its elements. The numbers are part of the log's format."""

    LEFT = 1
    RIGHT = 2
    BY_SCORE = 3


class Demand:
    """What one call waits for. It never changes."""

    __slots__ = (
        "conditions",
        "count",
        "ends_on_error",
        "open_arguments",
        "side",
        "sources",
        "timeout_ms",
    )

    def __init__(
        self,
        sources: tuple[Probe, ...],
        timeout_ms: int,
        count: int = 1,
        side: Side | None = None,
        *,
        ends_on_error: bool = False,
        conditions: tuple[Probe, ...] = (),
        open_arguments: tuple[tuple[int, Probe], ...] = (),
    ) -> None:
        self.sources = sources
        """For each key, a probe that answers how many elements the call could get there. Calls with
        an equal probe compete for the same elements."""
        self.timeout_ms = timeout_ms
        """How long it waits; 0 for no limit."""
        self.count = count
        """The most elements that it takes from one key; 0 for a read, which takes none."""
        self.side = side
        """Where its elements are put back if its client has gone; None if they need not be."""
        self.ends_on_error = ends_on_error
        """Whether a source that fails ends the wait. Otherwise it counts as empty."""
        self.conditions = conditions
        """Probes for the arrival. If one answers 1, the call is executed even if all sources are
        empty."""
        self.open_arguments = open_arguments
        """The position of each argument that stands for a value at the arrival, and the probe that
        answers this value."""


FindDemand = Callable[[list[bytes]], Demand | None]
"""Takes the name and arguments of a call; returns None if this call never waits.

It may raise the `RefusedError` of a wrong call.
"""


def parse_timeout_s(argument: bytes) -> int:
    """Returns a timeout that is given in seconds, in milliseconds."""
    whole = plain_number(argument)
    if 0 <= whole < _SAFE_SECONDS:  # by far the most frequent
        return 1000 * whole
    seconds = parse_double(argument, may_saturate=True)
    if seconds is None:
        raise RefusedError("timeout is not a float or out of range")
    timeout_ms = math.ceil(max(-1.0, min(1000 * seconds, float(MAX_INTEGER))))
    if timeout_ms < 0:
        raise RefusedError("timeout is negative")
    if timeout_ms > _LONGEST_TIMEOUT_MS:
        raise RefusedError("timeout is out of range")
    return timeout_ms
