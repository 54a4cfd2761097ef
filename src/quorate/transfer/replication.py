"""Parses the command stream that Redis sends to a replica after its snapshot, for a live import.

The parser tracks `SELECT`, and groups the commands between `MULTI` and `EXEC`.
"""

import hiredis
import msgspec

from quorate.transfer.records import SourceError
from quorate.transfer.translation import MAX_BYTES, MAX_WORDS, Words, size_of

MAX_TRANSACTION_COMMANDS = 5_000
"""Half of a node's limit of 10,000, because each command may be translated into two."""
# The most words that translation and counting add to a command, besides doubling its words.
_WORDS_PER_COMMAND = 8


class ReplicatedChange(msgspec.Struct, frozen=True, gc=False):
    """A command or a transaction; each command has its database and an upper-case name."""

    commands: list[tuple[int, Words]]


class ChangeParser:
    """Parses a replication stream, starting at its snapshot's offset with `database` selected.

    A transaction that would not fit into one request is split into several `ReplicatedChange`s.
    """

    def __init__(self, offset: int, database: int) -> None:
        self.offset = self._parsed = offset
        """Where the last complete command outside a transaction ends."""
        self._database = database
        self._reader = hiredis.Reader()
        self._queued: list[tuple[int, Words]] | None = None
        self._words = self._bytes = 0

    def receive(self, data: bytes) -> list[ReplicatedChange]:
        """Consumes bytes, and returns the changes that they complete.

        Raises:
            SourceError: the bytes are not commands.
        """
        self._reader.feed(data)
        changes: list[ReplicatedChange] = []
        while (arguments := self._next_command()) is not None:
            arguments[0] = name = arguments[0].upper()
            if name == b"SELECT":
                self._database = int(arguments[1])
            elif name == b"MULTI":
                self._queued, self._words, self._bytes = [], 0, 0
            elif self._queued is None:
                changes.append(ReplicatedChange([(self._database, arguments)]))
            elif name == b"EXEC":
                changes.append(ReplicatedChange(self._queued))
                self._queued = None
            else:
                changes += self._queue(self._queued, arguments)
            if self._queued is None:
                self.offset = self._parsed
        return changes

    def _next_command(self) -> Words | None:
        try:
            arguments = self._reader.gets()
            if arguments is False:
                return None
            if isinstance(arguments, list) and arguments and isinstance(arguments[0], bytes):
                # Redis always uses the shortest encoding, so re-encoding gives the length it sent.
                self._parsed += len(hiredis.pack_command(tuple(arguments)))
                return arguments
        except hiredis.ProtocolError, TypeError:
            pass
        raise SourceError(
            f"the source sent something that is not a command, at offset {self._parsed}"
        )

    def _queue(self, queued: list[tuple[int, Words]], arguments: Words) -> list[ReplicatedChange]:
        """Adds a command to a transaction; returns the earlier ones if it does not fit."""
        changes = []
        count, size = 2 * len(arguments) + _WORDS_PER_COMMAND, size_of(arguments)
        if (
            len(queued) == MAX_TRANSACTION_COMMANDS
            or self._words + count > MAX_WORDS
            or self._bytes + size > MAX_BYTES
        ):
            changes.append(ReplicatedChange(queued.copy()))
            queued.clear()
            self._words = self._bytes = 0
        queued.append((self._database, arguments))
        self._words += count
        self._bytes += size
        return changes
