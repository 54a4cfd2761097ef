"""Decides whether requests wait for those of other clients, to be submitted in one batch.

A batch costs three nodes about 1.5 ms, however small it is: messages, syncs, and above all waking
each process. Clients that got their replies together send their next requests one after the other.
If the first request did not wait for the last, the clients would split into groups that take turns,
and each group would cost a batch. Measured with 50 connections, waiting gives 1.3 to 1.5 times as
many writes per second and reduces the median latency by a quarter.

Requests are submitted as soon as no client has sent anything between two turns, or after
`MAX_WAIT_US`. With few clients nothing waits.
"""

from typing import Final

MAX_WAIT_US: Final = 500
"""The longest time that a request waits for those of other clients."""
FEW_CLIENTS: Final = 3
"""After a turn with at most this many replies, requests do not wait."""


class Batcher:
    """Tracks whether clients are still sending."""

    def __init__(self) -> None:
        self._replies = 0
        self._has_data = False
        self._until: int | None = None

    def data_arrived(self) -> None:
        """Notes that a client has sent data."""
        self._has_data = True

    def replies_sent(self, replies: int) -> None:
        """Notes how many replies this turn has sent. Their clients will soon send again."""
        if replies > 0:
            self._replies = replies
            self._has_data |= replies > FEW_CLIENTS

    @property
    def needs_check(self) -> bool:
        """Whether to call `should_wait` again soon, even if nothing arrives."""
        return self._has_data or self._until is not None

    def should_wait(self, now: int) -> bool:
        """Returns whether requests wait for more. Call it once in each turn of the event loop."""
        has_data, self._has_data = self._has_data, False
        if not has_data or self._replies <= FEW_CLIENTS:
            self._until = None
        elif self._until is None:
            self._until = now + MAX_WAIT_US
        elif now >= self._until:
            self._until = None
        return self._until is not None
