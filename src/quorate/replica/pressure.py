"""Watches the process's real memory, for the two uses that a node can give up.

One is a log that is longer than `max_raft_state`. The other is the old values that a *walk* keeps:
a snapshot or a digest that is reading the state. The log's growth does not bound these values,
because a short command can replace a long value.
"""

from collections.abc import Callable
from typing import Final

_SCARCE_PERCENT: Final = 75
_EXHAUSTED_PERCENT: Final = 85
_LEAST_WALK_PERCENT: Final = 1
"""A walk may always add this much, or each walk of a nearly full process would stop all writes."""
_PERIOD_US: Final = 250_000
_WALKING_PERIOD_US: Final = 5_000


class MemoryPressure:
    """Compares the process's memory use with its limit.

    Args:
        measure: returns the resident memory in bytes.
    """

    def __init__(self, measure: Callable[[], int] = int, limit_bytes: int = 0) -> None:
        self.limit_bytes = limit_bytes
        """The memory that the process may use. With 0, there is never any pressure."""
        self.is_scarce = False
        """Whether the log must stay short, and a walk must hurry; read-only."""
        self.is_exhausted = False
        """Whether entries must wait for the current walk; read-only."""
        self._measure = measure
        self._next_at = 0
        self._was_walking = False
        self._bytes_before_walk = 0

    def update(self, now: int, *, is_walking: bool) -> None:
        """Measures the memory if that is due."""
        if not self.limit_bytes or (now < self._next_at and is_walking == self._was_walking):
            return
        used, percent = self._measure(), self.limit_bytes // 100
        if not self._was_walking:
            self._bytes_before_walk = used
        has_grown = used > self._bytes_before_walk + _LEAST_WALK_PERCENT * percent
        self.is_scarce = used > _SCARCE_PERCENT * percent
        self.is_exhausted = is_walking and has_grown and used > _EXHAUSTED_PERCENT * percent
        self._was_walking = is_walking
        self._next_at = now + (_WALKING_PERIOD_US if is_walking else _PERIOD_US)
