"""A state machine of any level, to which tests send commands, encoded as a node encodes them."""

from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.formats import short_writes
from quorate.kv.formats.entries import (
    ChangeSettings,
    LoggedCommand,
    LoggedTransaction,
    Watched,
    decode_reply,
    encode_request,
)
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query, read
from quorate.wire.announcement import LEVELS


def has_options(words):
    return words[0] == b"SET" and len(words) > 3


START_MS = 1_700_000_000_000
"""The date of the first entry."""


class Server:
    """Executes each write as an entry of its own."""

    def __init__(self, level=LEVELS.highest, *, max_value_bytes=1024 * 1024):
        self.level = level
        self.now_ms = START_MS
        self.index = 0
        self.machine = KeyValueMachine(max_value_bytes)
        self.enter()

    def enter(self):
        self.index += 1
        self.machine.enter(index=self.index, date_ms=self.now_ms, level=self.level)

    def write(self, *words, database=0):
        """Returns the reply to a write."""
        self.enter()
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        if COMMANDS[encoded[0]].level == 1 and database == 0 and not has_options(encoded):
            return decode_reply(self.machine.apply(short_writes.encode_command(encoded)))
        return decode_reply(
            self.machine.apply(encode_request(LoggedCommand(database, "", encoded)))
        )

    def read(self, *words, database=0):
        """Returns the reply to a read."""
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        return self.machine.query(read(*encoded, database=database))

    def transact(self, *calls, databases=None, watched=()):
        """Returns the reply to a transaction."""
        self.enter()
        words = [
            [word if isinstance(word, bytes) else str(word).encode() for word in call]
            for call in calls
        ]
        numbered = list(zip(databases or [0] * len(words), words, strict=True))
        transaction = LoggedTransaction("", [Watched(*each) for each in watched], numbered)
        return decode_reply(self.machine.apply(encode_request(transaction)))

    def apply(self, request):
        """Returns the reply to a request that is no command, such as a setting."""
        self.enter()
        return decode_reply(self.machine.apply(encode_request(request)))

    def configure(self, *words):
        """Returns the reply to `CONFIG SET` with these names and values."""
        texts = dict(zip(words[::2], map(str, words[1::2]), strict=True))
        return self.apply(ChangeSettings("", texts))

    def watch(self, *keys, database=0):
        """Returns what `WATCH` learns of each key."""
        return self.machine.query(Query(INTERNAL.commands[b"WATCH"], [b"WATCH", *keys], database))

    def restart(self):
        """Returns a server that was restored from a snapshot."""
        return self.restored(list(self.machine.snapshot()))

    def restored(self, sections):
        """Returns a server with the state of these sections."""
        server = Server(self.level)
        server.now_ms, server.index = self.now_ms, self.index
        server.machine.enter(index=self.index, date_ms=self.now_ms, level=self.level)
        for section in sections:
            server.machine.restore(section)
        return server
