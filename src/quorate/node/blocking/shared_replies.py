"""Executes a call once for all the readers that wait with it, and encodes its reply once.

Each of these readers has passed its read index, so the present state is a true answer for all of
them. The user is part of the call, because the machine checks permissions.

These executions do not pause, so together they have a small limit. A reader that gets no reply here
makes an ordinary read, which runs in slices and waits for room.
"""

from typing import Final

from quorate.kv.reads import Query
from quorate.node.connections.waiter import Waiter
from quorate.node.parsing.parser import Parser
from quorate.protocol.replies import ErrorReply, NullArray, Reply
from quorate.replica.replica import Replica
from quorate.wire.resp_reply import encode_reply

MAX_SHARED_BYTES: Final = 32 * 1024
"""The size of the distinct calls and their replies between two calls of `clear`."""


class SharedReplies:
    """The replies from one state, which must not be busy. Call `clear` before it can change."""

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
