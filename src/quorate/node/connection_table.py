"""Tracks a node's connections: which can make progress, which wait, and which must be closed.

A client is *evicted* if it holds memory that others need and makes no progress
(`connections.memory`). A client is *killed* by a command, or when it falls too far behind in
reading its push messages. In both cases the connection is closed immediately, and every part of the
node drops its state for that connection.
"""

from collections.abc import Callable
from typing import Final

from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.long_requests import ParseTask
from quorate.node.connections.memory import ClientMemory
from quorate.node.monitoring.log_lines import overflow_line
from quorate.node.turn import SPARE_TIMERS, NodePart, NodeParts, Turn
from quorate.protocol.status import Statistics

_AT_ONCE: Final = 0


class ConnectionTable(NodePart):
    """The open connections, and their memory."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.by_id: dict[int, Connection] = {}
        self.active: dict[int, Connection] = {}
        """The connections that can make progress now."""
        self.shed: dict[int, Connection] = {}
        """The connections that `Shedding` will close. Their requests time out immediately."""
        self.killed: list[int] = []
        """The ids of the connections to close immediately."""
        self.long_requests: dict[int, ParseTask] = {}
        """The long requests that are being parsed, by connection id."""
        self.memory = ClientMemory(parts.limits)
        self._pushes = self.memory.pushes
        self._statistics = parts.get(Statistics)

    def close(self, connection_id: int, now: int) -> None:
        connection = self.by_id.get(connection_id)
        if connection is None:
            return
        self.parts.forget(connection, now)
        connection.drop()
        self.memory.forget(connection_id, now)
        self.active.pop(connection_id, None)
        del self.by_id[connection_id]

    def close_killed(self, turn: Turn) -> None:
        while self.killed:
            connection_id = self.killed.pop()
            if connection_id in self.by_id:
                turn.ready.killed.append(connection_id)
                self.close(connection_id, turn.now)

    def withhold_data(self, _now: int) -> None:
        """Closes the connections with computed replies, since those cannot be withdrawn."""
        is_reporting = self.parts.tickets.is_paused  # some of the report's replies already exist
        self.killed += [
            connection.id
            for connection in self.by_id.values()
            if connection.has_replies_under_way or (is_reporting and not connection.is_idle)
        ]

    def begin_turn(self, _turn: Turn) -> None:
        self.memory.begin_turn()

    def has_work(self, _turn: Turn) -> bool:
        if self.active or self.killed or self._pushes.size:
            return True
        return self.memory.deadline() is not None

    def serve(self, turn: Turn) -> None:
        if self.memory.is_at_a_limit:
            self._evict_stalled(turn)
        if self._pushes.has_overflowed:
            self._kill_overflowed(turn)
        if self.killed:
            self.close_killed(turn)

    def deadline(self, now: int) -> int | None:
        if self.active or self.killed or self._pushes.has_overflowed:
            return now
        if self._pushes.due and self.memory.has_room_next_turn:
            return now
        return self.memory.deadline()

    def is_idle(self) -> bool:
        return not self.active and not any(each.unread for each in self.by_id.values())

    def _evict_stalled(self, turn: Turn) -> None:
        memory, now = self.memory, turn.now
        preferred = memory.preferred
        if preferred is not None and _waits_for_node(self.by_id[preferred], memory):
            memory.excuse_preferred(now)
        for connection_id in memory.take_evicted(now):
            self._evict(connection_id, turn)
        # A confirmed read has no deadline, and stays pending while its client does not read. This
        # check needs no timer, because answering other requests triggers another turn.
        for connection_id in memory.stalled(now):
            if not memory.is_full_of_requests:
                return
            if self.by_id[connection_id].pending_bytes:
                self._evict(connection_id, turn)

    def _evict(self, connection_id: int, turn: Turn) -> None:
        self.close(connection_id, turn.now)
        turn.ready.evicted.append(connection_id)
        self._statistics.evicted_clients += 1

    def _kill_overflowed(self, turn: Turn) -> None:
        overflowed = self._pushes.take_overflowed()
        if overflowed:
            self.killed += overflowed
            self._statistics.push_overflows += len(overflowed)
            turn.ready.log(overflow_line(self.by_id[overflowed[0]], others=len(overflowed) - 1))


def _waits_for_node(connection: Connection, memory: ClientMemory) -> bool:
    """Whether a client cannot send more until its own or other clients' requests are answered.

    This is never true of a client that is not reading its replies.
    """
    return (
        connection.is_writable
        and not connection.is_closing
        and (bool(connection.unread) or connection.is_full or not memory.may_read(connection.id))
    )


class WaitList(NodePart):
    """Starts and ends the waits of connections.

    It does not interpret the reason for a wait. The code that creates a `Wait` is responsible for
    ending it, and cleans up in `on_end`. When a wait ends early, its timer remains until stale
    timers are removed in bulk.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._timers = parts.timers
        self._timer_count = 0
        self._waiting: dict[int, Connection] = {}  # by the number of the wait
        self._slots: dict[int, ReplySlot] = {}  # the awaited replies, by the number of the wait
        self._last_number = 0

    def begin(self, connection: Connection, wait: Wait) -> None:
        """Suspends request handling on a connection until the wait ends."""
        connection.suspend(wait)
        wait.number = self._last_number = self._last_number + 1
        self._waiting[wait.number] = connection
        if wait.deadline is not None:
            self._add_timer(wait, wait.deadline)

    def begin_for_reply(
        self, slot: ReplySlot, on_end: Callable[[int], None] | None = None, *, reads_on: bool
    ) -> None:
        """Makes a connection wait for the reply to a request, which has its own timeout.

        `on_end` may still replace a write's outcome in `slot.reply`. With `reads_on`, the node
        keeps reading from the socket, so it notices if the client disconnects.
        """
        wait = Wait(WaitReason.REPLY, None, on_end)
        if reads_on:
            wait.input_bytes = slot.connection.input_room()
        self.begin(slot.connection, wait)
        self._slots[wait.number] = slot

    def end_soon(self, connection: Connection, reason: WaitReason) -> None:
        """Ends a connection's wait in the next pass, if it is waiting for this reason."""
        wait = connection.wait
        if wait is not None and wait.reason is reason:
            self._add_timer(wait, _AT_ONCE)

    def _add_timer(self, wait: Wait, at: int) -> None:
        self._timer_count += 1
        self._timers.add(self, at, wait.number)

    def on_timer(self, number: int, now: int) -> None:
        self._timer_count -= 1
        connection = self._waiting.get(number)
        if connection is not None:
            self.end(connection, now)
            connection.activate()

    def forget(self, connection: Connection, now: int) -> None:
        self.end(connection, now)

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
        connection.resume()
        del self._waiting[wait.number]
        self._slots.pop(wait.number, None)
        if self._timer_count > (2 * len(self._waiting) + SPARE_TIMERS if self._waiting else 0):
            self._timer_count = self._timers.retain(self, self._waiting)
        if wait.on_end is not None:
            wait.on_end(now)
