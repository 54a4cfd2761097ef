"""The waiting connections of one node, and one heap of their deadlines.

This module knows nothing about the reasons. The code that makes a `Wait` wakes it, and cleans up in
its `on_end`.
"""

import heapq
from collections.abc import Callable
from typing import Final

from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.wait import Wait, WaitReason

_AT_ONCE: Final = 0
_SPARE_DEADLINES: Final = 1_000
"""The heap is rebuilt when stale deadlines outnumber the current waits by this many."""


class WaitList:
    """Begins and ends waits. Only this class sets `Connection.wait`."""

    def __init__(self) -> None:
        self._waiting: dict[int, Connection] = {}  # by the number of the wait
        self._slots: dict[int, ReplySlot] = {}  # the awaited replies, by the number of the wait
        self._deadlines: list[tuple[int, int]] = []  # a heap of (deadline, number)
        self._last_number = 0

    def begin(self, connection: Connection, wait: Wait) -> None:
        """Lets a connection wait."""
        assert connection.wait is None, "a waiting connection handles no request"
        connection.wait = wait
        wait.number = self._last_number = self._last_number + 1
        self._waiting[wait.number] = connection
        if wait.deadline is not None:
            heapq.heappush(self._deadlines, (wait.deadline, wait.number))

    def begin_for_reply(
        self, slot: ReplySlot, on_end: Callable[[int], None] | None = None, *, reads_on: bool
    ) -> None:
        """Lets a connection wait for the reply to a request, which has its own timeout.

        `on_end` may still replace the outcome of a write in `slot.reply`. With `reads_on`, the
        node notices meanwhile if the client disconnects.
        """
        wait = Wait(WaitReason.REPLY, None, on_end)
        if reads_on:
            wait.input_bytes = slot.connection.input_room()
        self.begin(slot.connection, wait)
        self._slots[wait.number] = slot

    def wake(self, connection: Connection, reason: WaitReason) -> None:
        """Lets the next `end_due` end the wait of a connection, if it waits for this reason."""
        wait = connection.wait
        if wait is not None and wait.reason is reason:
            heapq.heappush(self._deadlines, (_AT_ONCE, wait.number))

    def deadline(self) -> int | None:
        """Returns when to call `end_due`."""
        return self._deadlines[0][0] if self._deadlines else None

    def end_due(self, now: int) -> None:
        """Resumes the connections that were woken or have reached their deadline."""
        while self._deadlines and self._deadlines[0][0] <= now:
            connection = self._waiting.get(heapq.heappop(self._deadlines)[1])
            if connection is not None:
                self.end(connection, now)
                connection.activate()

    def end_if_answered(self, connection: Connection, now: int) -> None:
        """Ends the wait for a reply that has arrived. The caller serves the connection."""
        wait = connection.wait
        if wait is None:
            return
        if wait.reason is WaitReason.EARLIER_REPLIES:
            is_answered = not connection.has_unanswered
        else:
            slot = self._slots.get(wait.number)
            is_answered = slot is not None and slot.reply is not None
        if is_answered:
            self.end(connection, now)

    def end(self, connection: Connection, now: int) -> None:
        """Ends the wait of a connection, if it has one."""
        wait = connection.wait
        if wait is None:
            return
        connection.wait = None
        del self._waiting[wait.number]
        self._slots.pop(wait.number, None)
        if not self._waiting or len(self._deadlines) > 2 * len(self._waiting) + _SPARE_DEADLINES:
            self._deadlines = sorted([each for each in self._deadlines if each[1] in self._waiting])
        if wait.on_end is not None:
            wait.on_end(now)
