"""The part of a transaction that concerns the connection or the node: `SELECT`, `CLIENT`, `INFO`.

Only the log decides whether a transaction is executed, so this part waits for the reply to `EXEC`,
and later requests of the connection wait too. The log has a `PING` in place of each local command.
The node executes the command afterwards, and puts its reply in place of the `PONG`.
"""

from collections.abc import Callable

from quorate.kv.errors import CommandError
from quorate.node.connection import Slot
from quorate.node.encoded_replies import split_replies
from quorate.node.results import UNKNOWN
from quorate.node.transactions import Queue
from quorate.wire.resp_reply import encode_array, encode_error


class LocalCalls:
    """Holds a connection until its transaction has an outcome.

    Args:
        slot: gets the reply to `EXEC`.
        queue: the transaction.
    """

    def __init__(self, slot: Slot, queue: Queue) -> None:
        self.slot = slot
        self._calls = queue.local_calls
        self._length = len(queue.calls)
        state = slot.connection.state
        self._database_before = state.database
        self._database_after = queue.database_or(state.database)
        if self._database_after != self._database_before:
            state.database = None  # stays so after a timeout: either database could be wrong
        slot.connection.awaited = slot

    def finish(self, execute: Callable[[list[bytes]], bytes], max_reply_bytes: int) -> None:
        """Executes the local commands if the log has executed the others, and completes the reply.

        Args:
            execute: executes a local command; returns its encoded reply.
            max_reply_bytes: when the local replies have this size, further local commands fail.
        """
        reply, connection = self.slot.reply, self.slot.connection
        if not reply or reply.startswith(b"-"):
            return
        connection.awaited = None  # frees the reply as soon as it is sent
        if reply.startswith((b"*-1", b"_")):  # a watched key has changed
            connection.state.database = self._database_before
            return
        first = reply.index(b"\n") + 1
        replies = list(split_replies(reply, first)) if reply.startswith(b"*") else []
        if len(replies) != self._length:  # the leader's reply makes no sense
            self.slot.reply = UNKNOWN
            return
        size = 0
        for position, database, words in self._calls:
            connection.state.database = database
            if size >= max_reply_bytes:
                text = f"reply exceeds maximum allowed size ({max_reply_bytes} bytes)"
                replies[position] = encode_error("ERR", text)
                continue
            try:
                replies[position] = execute(words)
            except CommandError as error:
                replies[position] = encode_error(error.code, error.text)
            size += len(replies[position])
        connection.state.database = self._database_after
        self.slot.reply = encode_array(replies)
