"""`Demand` describes what a blocking call, such as `BLPOP`, is waiting for.

A blocking command's function never waits: it returns nil if nothing is available. The node does the
waiting (`node.features.blocking`). It knows only the `Demand`, which the command's definition
derives from the call's arguments.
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
"""Redis rejects a timeout that overflows when added to the Unix time."""

Probe = tuple[bytes, ...]
"""An internal read on one key: the command's name, the key, and any other arguments."""


class Side(enum.IntEnum):
    """Where a pop takes its elements from. The numbers are part of the log format."""

    LEFT = 1
    RIGHT = 2
    BY_SCORE = 3


class Demand:
    """An immutable description of what one call waits for."""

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
        """One probe per key, which returns how many elements are available to the call.

        Calls with equal probes compete for the same elements.
        """
        self.timeout_ms = timeout_ms
        """The maximum time to wait; 0 for no limit."""
        self.count = count
        """The maximum number of elements taken from one key; 0 for a read, which takes none."""
        self.side = side
        """Where to put elements back if the client has disconnected; None if unnecessary."""
        self.ends_on_error = ends_on_error
        """Whether an error from a source ends the wait. Otherwise that source counts as empty."""
        self.conditions = conditions
        """Probes that run when the call arrives.

        If any returns 1, the call is executed even if all sources are empty.
        """
        self.open_arguments = open_arguments
        """Arguments that are resolved when the call arrives, such as `$` in `XREAD`.

        Each is given as its position and the probe that returns its value.
        """


FindDemand = Callable[[list[bytes]], Demand | None]
"""Takes a call's name and arguments, and returns its `Demand`; None if the call never waits.

It may raise `RefusedError` for an invalid call.
"""


def parse_timeout_s(argument: bytes) -> int:
    """Parses a timeout in seconds, and returns it in milliseconds."""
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
