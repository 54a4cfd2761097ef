"""The part of a transaction that concerns the connection or the node: `SELECT`, `CLIENT`, `INFO`.

Only the log decides whether a transaction is executed, so this part waits for the reply to `EXEC`,
and later requests of the connection wait too. The log has a `PING` in place of each local command.
The node executes the command afterwards, and puts its reply in place of the `PONG`.
"""

from collections.abc import Callable

from quorate.kv.errors import CommandError
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.encoded_replies import end_of_replies
from quorate.node.connections.transactions import Queue
from quorate.node.requests.results import UNKNOWN
from quorate.wire.resp_reply import encode_error


class LocalCalls:
    """The local commands of a transaction that has no outcome yet.

    Args:
        slot: gets the reply to `EXEC`.
        queue: the transaction.
    """

    def __init__(self, slot: ReplySlot, queue: Queue) -> None:
        self.slot = slot
        self._calls = queue.local_calls
        self._length = queue.calls.count
        state = slot.connection.state
        self._database_before = state.database
        self._database_after = queue.database_or(state.database)
        if self._database_after != self._database_before:
            state.database = None  # stays so after a timeout: either database could be wrong

    def finish(self, execute: Callable[[list[bytes]], bytes], max_reply_bytes: int) -> None:
        """Executes the local commands if the log has executed the others, and completes the reply.

        Args:
            execute: executes a local command; returns its encoded reply.
            max_reply_bytes: when the local replies have this size, further local commands fail.
        """
        reply, connection = self.slot.reply, self.slot.connection
        if not reply or (reply.startswith(b"-") and not reply.startswith(b"-EXECABORT ")):
            return
        if reply.startswith((b"*-1", b"_", b"-")):  # a watched key has changed, or it was undone
            connection.state.database = self._database_before
            return
        if not reply.startswith(b"*%d\r\n" % self._length):  # the leader's reply makes no sense
            self.slot.reply = UNKNOWN
            return
        parts: list[bytes] = []
        copied, end, passed, size = 0, reply.index(b"\n") + 1, 0, 0
        for position, database, arguments in self._calls:
            begin = end_of_replies(reply, end, position - passed)
            end, passed = end_of_replies(reply, begin, 1), position + 1
            connection.state.database = database
            if size >= max_reply_bytes:
                text = f"reply exceeds maximum allowed size ({max_reply_bytes} bytes)"
                local = encode_error("ERR", text)
            else:
                try:
                    local = execute(arguments)
                except CommandError as error:
                    local = encode_error(error.code, error.text)
            size += len(local)
            parts += [reply[copied:begin], local]
            copied = end
        connection.state.database = self._database_after
        self.slot.reply = b"".join([*parts, reply[copied:]])
