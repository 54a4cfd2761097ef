"""A private state machine that shows what a cluster would make of imported records.

The check thus needs no copy of the rules for a key's size or for a valid function library.
"""

from quorate.kv.acl.users import ANONYMOUS
from quorate.kv.formats.entries import LoggedCommand, decode_reply, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.protocol.replies import ErrorReply
from quorate.transfer.records import KeyRecord
from quorate.transfer.translation import Words, commands_for


class Scratch:
    """An empty database at a feature level. Its clock stands still in 1970, so nothing expires."""

    def __init__(self, level: int) -> None:
        self._machine = KeyValueMachine()
        self._level = level
        self._index = 0

    @property
    def size(self) -> int:
        """The size of the data, as counted towards `maxmemory`."""
        return self._machine.figures(is_entry_open=False).data_bytes

    def add(self, record: KeyRecord) -> None:
        for command in commands_for(record, may_exist=False):
            self.run(command)

    def run(self, command: Words) -> str | None:
        """Executes a write, and returns its error."""
        self._index += 1
        self._machine.enter(index=self._index, date_ms=1, level=self._level)
        request = encode_request(LoggedCommand(0, ANONYMOUS, command))
        reply = decode_reply(self._machine.apply(request))
        return str(reply) if isinstance(reply, ErrorReply) else None
