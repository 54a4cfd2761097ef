"""Decides when a node may start a slow write, so that quick writes are never starved.

The *gate* for slow writes is closed in two cases:

- The leader is in debt (`replica.flow`). A write that has never run may still start, because it
  may be a renewal's first run, unless another has turned out to be slow during this debt.
- A long write has just ended, and quick scripts keep arriving. They get as much time as it took.
  Otherwise each of their clients' round trips would wait for one long write.

A session's write does not wait at a closed gate, but is *returned* to its client, which retries it
(`protocol.overload`). Such a client is absent at the moment when the gate opens. So the gate stays
open for one retry even if plain writes have caused a new debt, and plain and session clients take
turns.

This module does not know the writes or their queues; `slow_writes` does.
"""

from typing import Final

from quorate.protocol.overload import SLOW_RETRY_US
from quorate.replica.pace import MIN_STALL_US

_RETRIED_US: Final = 3 * SLOW_RETRY_US
"""A client whose write was returned has retried it within this time."""
_NEXT_REQUEST_US: Final = 10_000
"""A client with a queue has sent its next request within this time."""


class SlowGate:
    """The gate of one node. The attributes are read-only."""

    def __init__(self) -> None:
        self.is_closed = False
        self.is_closed_for_new = False
        """Whether writes that have never run have to wait too."""
        self.debt_at = -1
        """When a debt last kept the gate closed."""
        self._now = 0
        self._is_in_debt = False
        self._was_new_slow = False  # in this debt
        self._open_until = 0  # despite a debt
        self._began_at = 0  # the last slow write
        self._was_plain = False  # the last slow write that ended
        self._retried_by = 0  # the writes that were returned
        self._quick_first_until = 0  # at most
        self._next_quick_by = 0

    @property
    def is_reserved(self) -> bool:
        """Whether the next turn belongs to a client whose write was returned."""
        return self._was_plain and self._now < self._retried_by

    @property
    def waits_for_debt(self) -> bool:
        return self._now >= self._open_until

    def update(self, now: int, *, is_in_debt: bool, has_quick_writes: bool) -> None:
        """Opens or closes the gate. Call this in each turn."""
        self._now, self._is_in_debt = now, is_in_debt
        if not is_in_debt:
            self._open_until, self._was_new_slow = now + _RETRIED_US, False
        if has_quick_writes and self.is_closed:
            self._next_quick_by = min(self._quick_first_until, now + _NEXT_REQUEST_US)
        if self.waits_for_debt:
            self.debt_at = now
        self.is_closed = self.waits_for_debt or now < self._next_quick_by
        self.is_closed_for_new = self.waits_for_debt and self._was_new_slow

    def note_start(self) -> None:
        self._began_at = self._now
        self._close_if_in_debt()

    def note_end(self, *, is_plain: bool, has_quick_writes: bool) -> None:
        now, self._was_plain = self._now, is_plain
        self._close_if_in_debt()
        if has_quick_writes and now - self._began_at >= MIN_STALL_US:
            self._quick_first_until = now + (now - self._began_at)
            self._next_quick_by, self.is_closed = now + _NEXT_REQUEST_US, True

    def note_returned(self) -> None:
        self._retried_by = self._now + _RETRIED_US

    def note_slow_first_run(self) -> None:
        self._was_new_slow = True

    def deadline(self) -> int | None:
        """Returns when a waiting write may start, unless an answer or the debt causes a turn."""
        if self._now < self._next_quick_by:
            return self._next_quick_by
        return self._retried_by if self.is_reserved else None

    def _close_if_in_debt(self) -> None:
        if self._is_in_debt:
            self._open_until, self.is_closed = 0, True
