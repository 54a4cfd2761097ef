"""Answers confirmed reads from the state. They wait here for the state, or for room for a reply.

A read that may take long runs in slices, the encoding of its reply included. When the state is free
again, quick reads come first, and then long ones in the order in which they began to wait.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from quorate.kv.reads import Query, is_too_long
from quorate.node.calls.requests import Read
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.replies import Reply
from quorate.wire.resp_reply import encode_reply

QUICK_REPLY_BYTES: Final = 4 * 1024 * 1024
"""A read with a larger reply runs in slices, whatever its command."""


class ReadQueue(NodePart):
    """The confirmed reads of one node."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.wanting_room: OrderedDict[int, Connection] = OrderedDict()
        """The connections with a read that waits for room, by id."""
        self._replica = parts.replica
        self._jobs = parts.replica.jobs
        self._memory = parts.get(ConnectionTable).memory
        self._active = parts.get(ConnectionTable).active
        self._has_keys = parts.service.has_keys  # no query reaches another machine
        self._quick: dict[int, Connection] = {}
        self._long: dict[int, Connection] = {}
        self._running: ReplySlot | None = None
        self._reply = b""
        self._last_served = 0  # the connection of the last long read

    @property
    def _needs_state(self) -> bool:
        """Whether a read runs, or waits for the state."""
        return bool(self._quick or self._long) or self._running is not None

    def answer(self, slot: ReplySlot, now: int) -> bool:
        """Gives a read its reply, or returns False and activates its connection later."""
        read, connection = slot.read, slot.connection
        assert read is not None
        if not read.may_take_long:
            if self._jobs.is_busy:
                self._quick[connection.id] = connection
                return False
            if self._answer_at_once(slot, read):
                return True
        if not self._jobs.may_read:
            if slot is not self._running:
                self._long[connection.id] = connection
            return False
        self._running, self._last_served = slot, connection.id
        self._jobs.read(self._execute_running, now)
        if self._jobs.is_busy:
            return False
        self._set_reply(slot, self._take_reply())
        return True

    def lacks_room_for(self, connection: Connection) -> bool:
        """Whether a connection has a ready read, and the node has no room for replies."""
        return connection.next_ready_read() is not None and self._memory.is_full_of_replies

    def wait_for_room(self, connection: Connection) -> None:
        """Queues a connection for `take_while_room`."""
        self.wanting_room[connection.id] = connection

    def take_while_room(self) -> Iterator[Connection]:
        """Yields queued connections in turn, each at most once, while there is room for replies."""
        for _ in range(len(self.wanting_room)):
            if self._memory.is_full_of_replies:
                return
            yield self.wanting_room.popitem(last=False)[1]

    def begin_turn(self, _turn: Turn) -> None:
        """Settles a long read that has ended, and activates the waiting connections."""
        if self._jobs.is_busy or not self._needs_state:
            return
        slot = self._running
        if slot is not None:
            reply = self._take_reply()
            if not slot.connection.is_gone:
                self._set_reply(slot, reply)
                slot.connection.settle(slot)
                slot.connection.activate()
        ordered = self._quick | self._long | self._active
        if self._last_served in ordered:
            ordered[self._last_served] = ordered.pop(self._last_served)
        self._quick, self._long = {}, {}
        self._active.clear()
        self._active.update(ordered)

    def has_work(self, _turn: Turn) -> bool:
        return bool(self.wanting_room)

    def deadline(self, now: int) -> int | None:
        if self._needs_state or (self.wanting_room and self._memory.has_room_next_turn):
            return now
        return None

    def is_idle(self) -> bool:
        return not self._needs_state and not self.wanting_room

    def forget(self, connection: Connection, _now: int) -> None:
        self._quick.pop(connection.id, None)
        self._long.pop(connection.id, None)
        self.wanting_room.pop(connection.id, None)

    def _answer_at_once(self, slot: ReplySlot, read: Read) -> bool:
        """Answers a quick read; returns False if it is a long one, because its reply is large."""
        query: object = read.query
        result: Reply
        if not self._has_keys:
            result = None  # the read of a backup, which only has to be confirmed
        elif isinstance(query, Query) and query.max_reply_bytes > QUICK_REPLY_BYTES:
            quick = query.copy()
            quick.max_reply_bytes = QUICK_REPLY_BYTES
            result = self._replica.query(quick)
            if is_too_long(result):
                slot.read = Read(query, read.to_reply, may_take_long=True)
                return False
        else:
            result = self._replica.query(read.query)
        self._set_reply(slot, encode_reply(read.reply(result), slot.protocol))
        return True

    def _execute_running(self) -> None:
        slot = self._running
        assert slot is not None
        read = slot.read
        assert read is not None
        self._reply = encode_reply(read.reply(self._replica.query(read.query)), slot.protocol)

    def _take_reply(self) -> bytes:
        reply, self._reply, self._running = self._reply, b"", None
        return reply

    def _set_reply(self, slot: ReplySlot, reply: bytes) -> None:
        slot.reply = reply
        self._memory.pending_bytes -= slot.size
