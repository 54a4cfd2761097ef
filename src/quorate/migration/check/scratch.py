"""A private state machine that shows what a cluster would make of imported records.

The check thus needs no copy of the rules for a key's size or for a valid function library.
"""

from quorate.kv.acl.users import ANONYMOUS
from quorate.kv.data.types.packed import MAX_PACKED_BYTES
from quorate.kv.formats.entries import LoggedCommand, decode_reply, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.transfer.calls import expire_fields
from quorate.transfer.records import HashRecord, KeyRecord, ListRecord, SetRecord, SortedSetRecord
from quorate.transfer.translation import Words, commands_for

_FILLER = b"\xa5" * (MAX_PACKED_BYTES + 1)
_GROW_AND_SHRINK: dict[type[KeyRecord], list[Words]] = {
    HashRecord: [[b"HSET", _FILLER, b""], [b"HDEL", _FILLER]],
    ListRecord: [[b"RPUSH", _FILLER], [b"RPOP"]],
    SetRecord: [[b"SADD", _FILLER], [b"SREM", _FILLER]],
    SortedSetRecord: [[b"ZADD", b"0", _FILLER], [b"ZREM", _FILLER]],
}
"""Commands, without their key, that take a collection beyond the packed form and back."""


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

    def rewrite(self, record: KeyRecord, *, may_expire_fields: bool) -> None:
        """Leaves a record's key in the largest form in which writes can leave the same members."""
        if may_expire_fields and isinstance(record, HashRecord) and not record.field_deadlines_ms:
            self.run(expire_fields(record.key, b"1000", [record.fields[0][0]]))
        elif self._level >= Since.PACKED_COLLECTIONS:
            for name, *arguments in _GROW_AND_SHRINK.get(type(record), []):
                self.run([name, record.key, *arguments])

    def run(self, command: Words) -> str | None:
        """Executes a write, and returns its error."""
        self._index += 1
        self._machine.enter(index=self._index, date_ms=1, level=self._level)
        request = encode_request(LoggedCommand(0, ANONYMOUS, command))
        reply = decode_reply(self._machine.apply(request))
        return str(reply) if isinstance(reply, ErrorReply) else None
