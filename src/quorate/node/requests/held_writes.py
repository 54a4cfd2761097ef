"""Keeps plain writes out of the log during a long command, and knows which clients can wait.

A plain client that times out may send its write again on a new connection. If the first copy were
in the log, both would be executed. So a write that arrives during a stall (`replica.pace`) stays in
its connection's backlog, and is dropped if the client closes the connection.

That fails in two cases, in which a client that may resend gets an error before it times out:

- A write of its pipeline is in the log already. The client would resend the whole pipeline.
- The node has stopped reading from it, and so would not see the connection close.
"""

from typing import Final

from quorate.node.calls.requests import Write
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.replica.pace import Pace

RESEND_FROM_US: Final = 4_000_000
RESEND_UNTIL_US: Final = 5_500_000
"""redis-py resends after 5 s. A write that began in this span might be answered just too late."""


class HeldWrites:
    """The plain writes of one node that wait for the end of a stall.

    Attributes:
        slots: the held writes, each the first of its backlog, in the order of arrival.
    """

    def __init__(self, pace: Pace) -> None:
        self.slots: dict[ReplySlot, None] = {}
        self._pace = pace

    def hold(self, slot: ReplySlot, now: int) -> bool:
        """Holds a request that could begin, if it is a plain write that must not; says whether."""
        pace = self._pace
        if not (pace.are_writes_stalled or self.slots or pace.is_held_up(now)):
            return False
        if slot.kind is not Write or slot.connection.is_gone:  # the latter are the node's own
            return False
        if slot in self.slots or self._must_wait(slot, now) or self.is_unwanted(slot):
            self.slots[slot] = None
            return True
        return False

    def take_released(self, now: int) -> list[ReplySlot]:
        """Returns the writes that need not wait any more, those that may be slow last."""
        if self._pace.are_writes_stalled:
            return []
        released = [slot for slot in self.slots if not self._must_wait(slot, now)]
        for slot in released:
            del self.slots[slot]
        return sorted(released, key=_may_be_slow)

    def deadline(self) -> int | None:
        """Returns when to call `take_released`, unless the end of a stall causes a turn."""
        if not self.slots or self._pace.are_writes_stalled:
            return None
        return min([slot.connection.active_at for slot in self.slots]) + RESEND_UNTIL_US

    def is_unwanted(self, slot: ReplySlot) -> bool:
        """Whether a request has met a long stall, and its client has closed the connection."""
        connection = slot.connection
        return (
            connection.has_input_ended
            and connection.active_at <= self._pace.long_stall_at
            and not slot.is_muted
        )

    def _must_wait(self, slot: ReplySlot, now: int) -> bool:
        connection = slot.connection
        return self._pace.are_writes_stalled or (
            RESEND_FROM_US <= now - connection.active_at < RESEND_UNTIL_US
            and not connection.has_begun_write
            and connection.may_resend
        )


def may_write_twice(connection: Connection) -> bool:
    """Whether a write could be executed twice if this client were left without a reply."""
    if not connection.may_resend:
        return False
    if connection.has_begun_write:
        return True
    return connection.is_congested and any(slot.kind is Write for _, slot in connection.backlog)


def has_muted_write(connection: Connection) -> bool:
    """Whether the backlog has a write whose client would not see it being refused."""
    return any(slot.is_muted and slot.kind is Write for _, slot in connection.backlog)


def _may_be_slow(slot: ReplySlot) -> bool:
    return bool(slot.connection.backlog[0][0].cost_keys)
