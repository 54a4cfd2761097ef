"""Holds a client's watched keys and queued commands, and builds one `QUORATE.EXEC` from them.

The proxy checks queued commands with the same code as a node, so the errors are identical. It
cannot check permissions, so `EXEC` reports permission errors. Queueing needs no node, so an outage
cannot split a transaction.
"""

from typing import Final

from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.runs import flatten_commands
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import Watched
from quorate.node.calls.sizes import pending_bytes
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.transactions import LOST_WATCH, QUEUED, WATCHED_BYTES, Queue, is_local
from quorate.node.definitions.parser import Parser, check_queued, check_watched
from quorate.protocol.replies import UNDONE, ErrorReply
from quorate.wire.resp_reply import encode_error

MAX_SHORT_BYTES: Final = 64 * 1024
"""A run does not count towards the client's buffers, so it takes only transactions of this size."""


class OpenTransaction:
    """One client's transaction, from its first `WATCH` or `MULTI` to `EXEC`.

    Invariant: once a command was rejected or a `WATCH` was not answered, `check_intact` fails until
    `end`. So `EXEC` executes all of the commands under all of their conditions, or none.
    """

    def __init__(self, parser: Parser, connection: ConnectionState) -> None:
        self.commands: list[Words] = []
        """The queued commands. `PING` stands for each one that the log cannot execute."""
        self._parser = parser
        self._connection = connection
        self._state = connection.transactions
        self._watched_in: int | None = None
        self._had_lost_watch = False

    @property
    def is_open(self) -> bool:
        """Whether the client is between `MULTI` and `EXEC`."""
        return self._state.queue is not None

    @property
    def queue(self) -> Queue:
        assert self._state.queue is not None
        return self._state.queue

    @property
    def has_write(self) -> bool:
        return self.is_open and self.queue.calls.has_write

    @property
    def size(self) -> int:
        return self._state.size

    @property
    def watched_count(self) -> int:
        return len(self._state.watched)

    @property
    def has_conditions(self) -> bool:
        return bool(self._state.watched) or self._state.has_lost_watch

    @property
    def generation(self) -> int | None:
        """The only generation of the cluster in which the watched keys can be compared."""
        return self._watched_in if self._state.watched else None

    @property
    def is_plain_write(self) -> bool:
        """Whether `EXEC` needs no request of its own, and no further work after it."""
        queue = self.queue
        is_special = self.has_conditions or bool(queue.failure) or queue.has_local_part
        return not is_special and self.size <= MAX_SHORT_BYTES

    # ------------------------------------------------------------------ watched keys

    def begin_watch(self, words: Words) -> None:
        """Counts a `WATCH` as unanswered until `finish_watch`. Rejects too many keys."""
        assert not self.is_open
        self._had_lost_watch, self._state.has_lost_watch = self._state.has_lost_watch, True
        added = pending_bytes(words) + WATCHED_BYTES * (len(words) - 1)
        check_watched(self._parser, self.size + added)

    def finish_watch(self, database: int, keys: Words, reply: RawReply, generation: int) -> None:
        state = self._state
        state.has_lost_watch = self._had_lost_watch
        if not state.watched:
            self._watched_in = generation
        for key, (index, exists) in zip(keys, reply.value, strict=True):
            if (database, key) not in state.watched:
                state.watched[database, key] = Watched(database, key, index, bool(exists))
                state.size += WATCHED_BYTES + len(key)

    # ------------------------------------------------------------------ queued commands

    def begin(self) -> None:
        assert not self.is_open
        self._state.queue = Queue(is_supported=True)

    def add(self, words: Words) -> bytes:
        """Queues a command, and returns its reply. An error aborts the transaction."""
        size = pending_bytes(words)
        try:
            command = self._parser.find_checked(words)
            check_queued(self._parser, command, words, self._connection, size)
        except RefusedError as error:
            self.abort()
            return encode_error(error.code, error.text)
        self._state.add(self._connection.database, command, words, size)
        self.commands.append([b"PING"] if is_local(command, words) else words)
        return QUEUED

    def abort(self) -> None:
        """Drops the queued commands, and makes `EXEC` fail."""
        self._state.abort()
        self.commands = []

    def check_intact(self) -> None:
        if (failure := self.queue.failure) or self._state.has_lost_watch:
            raise RefusedError(failure or LOST_WATCH, code="EXECABORT")

    def exec_command(self, link_database: int) -> Words:
        """Builds `QUORATE.EXEC`, with the `DATABASES` option if it spans several databases."""
        watched = self._state.watched.values()
        is_across = self.queue.selected is not None or any(
            each.database != link_database for each in watched
        )
        command = [b"QUORATE.EXEC", *[b"DATABASES"] * is_across, b"%d" % len(watched)]
        for each in watched:
            command += [b"%d" % each.index, b"%d" % each.existed, each.key]
            command += [b"%d" % each.database] * is_across
        return command + flatten_commands(self.commands)

    def end(self) -> list[Words]:
        """Forgets the transaction and the watched keys. Returns the commands that were queued."""
        self._state.end()
        commands, self.commands = self.commands, []
        return commands


def reply_to_exec(reply: RawReply) -> bytes:
    """Translates the reply to `QUORATE.EXEC`."""
    if isinstance(error := reply.value, ErrorReply) and error.code in {"ERR", "NOPERM"}:
        reason = str(error).removeprefix("ERR ").removeprefix(UNDONE)
        return encode_error("EXECABORT", UNDONE + reason)
    return reply.data
