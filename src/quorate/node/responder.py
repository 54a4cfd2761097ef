"""Processes the requests of each active client connection, and passes the replies to the driver.

Each connection goes through these steps, as far as it can without waiting:

1. Answer the reads whose read index has been applied.
2. Start the *backlog*: requests that had to wait for earlier requests.
3. Dispatch the *unread* requests, which are parsed but not yet handled.
4. Send the finished replies.

A connection with work left stays active for the next turn.
"""

from typing import Final

from quorate.node.admission.admission import Admission
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.dispatcher import Dispatcher
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.reads import ReadQueue
from quorate.node.ready import GatewayReady
from quorate.node.turn import NodePart, NodeParts, Turn

PUSHED_CONNECTIONS: Final = 250
"""How many connections get their pushes at a time. Each costs the driver a system call."""


class Responder(NodePart):
    """Serves the connections of one node."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        table = parts.get(ConnectionTable)
        self._memory = table.memory
        self._connections = table.by_id
        self._active = table.active
        self._dispatcher = parts.get(Dispatcher)
        self._admission = parts.get(Admission)
        self._in_flight = parts.get(InFlight)
        self._reads = parts.get(ReadQueue)
        self._waits = parts.get(WaitList)

    def serve(self, turn: Turn) -> None:
        if self._active or self._reads.wanting_room:
            self._serve_active(turn.ready, turn.now)
        if self._memory.pushes.due:
            self._send_pushes(turn.ready, turn.now)

    def _serve_active(self, ready: GatewayReady, now: int) -> None:
        """Serves each active connection once; those that have waited for room come first."""
        active = self._active.copy()
        self._active.clear()
        if self._reads.wanting_room:
            for connection in self._reads.take_while_room():
                active.pop(connection.id, None)
                self._serve(connection, ready, now)
        for connection in active.values():
            self._serve(connection, ready, now)

    def _send_pushes(self, ready: GatewayReady, now: int) -> None:
        """Serves some of the connections that have pushes, in turn, while there is room."""
        pushes = self._memory.pushes
        for _ in range(min(len(pushes.due), PUSHED_CONNECTIONS)):
            if self._memory.is_full_of_replies or not pushes.due:
                return
            self._serve(self._connections[pushes.take_due()], ready, now)

    def send_reply(self, slot: ReplySlot, ready: GatewayReady, now: int) -> None:
        connection = slot.connection
        if connection.is_gone:
            return
        if connection.wait is not None:
            self._waits.end_if_answered(connection, now)  # first, since it may replace the reply
        reply = connection.take_only_reply(slot)
        if reply is not None:
            ready.replies.append((connection.id, reply))
        else:
            connection.settle(slot)
            connection.activate()
            self._in_flight.write_settled(connection)

    def _serve(self, connection: Connection, ready: GatewayReady, now: int) -> None:
        slot = connection.only_ready_read
        if slot is not None:  # by far the most frequent
            if self._reads.answer(slot, now):
                self.send_reply(slot, ready, now)
            return
        is_state_busy = not self._answer_reads(connection, now)
        if connection.backlog:
            self._admission.begin_backlog(connection, now)
        if connection.wait is not None:
            self._waits.end_if_answered(connection, now)
        if connection.unread or connection.final_reply is not None:
            self._dispatcher.read_requests(connection, now)
        output = connection.take_output()
        if output:
            ready.replies.append((connection.id, output))
        if connection.is_closing and connection.is_idle:
            ended = ready.broken if connection.final_reply else ready.closing
            ended.append(connection.id)
        elif not is_state_busy:  # otherwise the queue of reads activates it
            self._schedule_rest(connection)

    def _answer_reads(self, connection: Connection, now: int) -> bool:
        """Answers ready reads while there is room; returns False if one waits for the state."""
        while (slot := connection.next_ready_read()) is not None and connection.room > 0:
            if not self._reads.answer(slot, now):
                return False
            connection.settle(slot)
        return True

    def _schedule_rest(self, connection: Connection) -> None:
        if connection.is_idle:
            return
        if self._reads.lacks_room_for(connection):
            self._reads.wait_for_room(connection)
        elif connection.can_progress or self._admission.can_begin_backlog(connection):
            connection.activate()


class SettledReplies(NodePart):
    """Gives connections the replies that have arrived since the last pass."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._table = parts.get(ConnectionTable)
        self._admission = parts.get(Admission)
        self._in_flight = parts.get(InFlight)
        self._responder = parts.get(Responder)

    def serve(self, turn: Turn) -> None:
        if self._in_flight.has_settled:
            ready, now = turn.ready, turn.now
            settled = self._in_flight.take_settled(now)
            self._admission.note_settled(settled)
            for slot in settled:
                self._responder.send_reply(slot, ready, now)
        if self._table.killed:  # by a transaction's local commands; close before later requests
            self._table.close_killed(turn)
