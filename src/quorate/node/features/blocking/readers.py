"""Lets clients that are blocked reading a stream share a read index and a reply.

A stream's readers get their replies together, so they also send their next calls together. A
separate linearizable read would need a reply slot, a timeout and a second wait for each reader.
That overhead costs more than producing the reply. Instead, the readers form a group with one read
index. The index is requested after the group's last call has arrived, so it is valid for all of
them.

A group never fails. If its index is late, each reader requests its own, as an ordinary read with a
timeout and the usual errors.

Identical calls are executed and encoded only once. The node has applied the log up to every
reader's read index, so the current state gives a correct answer for all of them. Calls are
identical only if they have the same user, because the state machine checks permissions.

These shared executions cannot pause, so their total size has a small limit. A reader that gets no
shared reply makes an ordinary read, which runs in slices and waits for room in its output buffer.
"""

from collections import deque
from typing import Final

from quorate.kv.reads import Query
from quorate.node.connections.waiter import Waiter
from quorate.node.definitions.parser import Parser
from quorate.node.in_flight.reads import PendingReads
from quorate.protocol.replies import ErrorReply, NullArray, Reply
from quorate.replica.replica import Replica
from quorate.wire.resp_reply import encode_reply

GROUP_WAIT_US: Final = 100_000
"""How long a group waits for its read index."""

MAX_SHARED_BYTES: Final = 32 * 1024
"""The maximum total size of the distinct calls and their replies between two calls of `clear`."""


class ReadGroups:
    """Groups readers by shared read index. A reader stays in its group even if its call ends."""

    def __init__(self, reads: PendingReads) -> None:
        self.waiting: dict[int, tuple[int, list[Waiter]]] = {}
        """Each group's deadline and readers, by ticket; read-only."""
        self.confirmed: deque[Waiter] = deque()
        """The readers whose read index is applied. The caller takes them."""
        self._reads = reads

    def add(self, readers: list[Waiter], now: int) -> None:
        """Requests a read index for a group."""
        self.waiting[self._reads.request_index(self._confirm)] = (now + GROUP_WAIT_US, readers)

    def _confirm(self, ticket: int) -> None:
        """Notes that the state has passed the read index of a group."""
        self.confirmed.extend(self.waiting.pop(ticket)[1])

    def deadline(self) -> int | None:
        """Returns when the oldest group is overdue."""
        for overdue_at, _ in self.waiting.values():
            return overdue_at
        return None

    def take_overdue(self, now: int) -> list[Waiter]:
        """Dissolves the groups that are overdue, and returns their readers."""
        readers: list[Waiter] = []
        while (overdue_at := self.deadline()) is not None and overdue_at <= now:
            ticket = next(iter(self.waiting))
            readers += self.waiting.pop(ticket)[1]
            self._reads.cancel(ticket)
        return readers


class SharedReplies:
    """Caches replies from a state that is not busy. Call `clear` before the state can change."""

    def __init__(self, replica: Replica[Query, Reply], parser: Parser) -> None:
        self._replica = replica
        self._parser = parser
        self._replies: dict[object, bytes] = {}
        self._room = MAX_SHARED_BYTES

    def reply_for(self, waiter: Waiter) -> bytes:
        """Returns the encoded reply to a reader; empty if it is nil, an error, or too long."""
        state = waiter.connection.state
        call = (tuple(waiter.arguments), waiter.database, state.user, state.protocol, state.touches)
        reply = self._replies.get(call)
        if reply is None:
            if waiter.size >= self._room:
                return b""
            reply = self._replies[call] = self._execute(waiter)
            self._room = self._room - waiter.size - len(reply) if reply else 0
        return reply

    def clear(self) -> None:
        self._replies.clear()
        self._room = MAX_SHARED_BYTES

    def _execute(self, waiter: Waiter) -> bytes:
        state = waiter.connection.state
        query: Query = self._parser.read(waiter.command, waiter.arguments, state).query
        query.max_reply_bytes = min(query.max_reply_bytes, self._room)
        result = self._replica.query(query)
        if isinstance(result, (ErrorReply, NullArray)):
            return b""
        return encode_reply(result, state.protocol)
