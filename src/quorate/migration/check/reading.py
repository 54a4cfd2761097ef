"""Reads a source's keys without marking them as used, and without blocking the source for long.

`SCAN`, `TYPE`, `OBJECT` and `MEMORY USAGE` never change a key's LRU clock or LFU counter. Reading a
value does, except after `CLIENT NO-TOUCH` (Redis 7.2). Without that command, no value is read.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from quorate.migration.comparison import scan
from quorate.migration.reports import denial
from quorate.migration.source import Source
from quorate.protocol.stream_ids import make_id
from quorate.rdb.values import PART_BYTES, PART_MEMBERS, EntryItem
from quorate.transfer.rdb import read_dump
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    ListRecord,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
)
from quorate.transfer.translation import Words
from quorate.wire.resp_limits import MIB

LARGE_BYTES = MIB
"""A key that uses this much of the source's memory is too large for `DUMP`."""
LENGTH_COMMANDS = {
    "string": b"STRLEN",
    "hash": b"HLEN",
    "list": b"LLEN",
    "set": b"SCARD",
    "zset": b"ZCARD",
    "stream": b"XLEN",
}
"""The supported types, each with the command that returns a value's length."""
_NO_TOUCH = [b"CLIENT", b"NO-TOUCH", b"ON"]
_FIELD_EXPIRY = re.compile(r"cmdstat_h(p?expire(at)?|[gs]etex):calls=[1-9]|subexpiry=[1-9]")
_LEAST_MEMBER_BYTES = 16
_FIRST_SAMPLES = 1024
"""How many members `MEMORY USAGE` visits in each key of a page."""


class UnreadableError(Exception):
    """The source does not allow a read. The message says why."""


class KeyGoneError(Exception):
    """A client has deleted or replaced the key since the scan found it."""


class ScannedKey(NamedTuple):
    name: bytes
    kind: str
    usage: int
    """The key's memory in the source. Below `LARGE_BYTES`, it includes every member."""
    may_expire_fields: bool = False
    """Whether the key is a hash that has, or may have had, fields with deadlines."""


class KeyReader:
    """Reads one database. Reading a value may raise `UnreadableError` or `KeyGoneError`."""

    def __init__(self, source: Source, database: int) -> None:
        self._source = source
        self.database = database
        self.gaps: set[str] = set()
        """What `pages` could not find out."""
        self._no_touch_reply, *sections = source.call(
            [_NO_TOUCH, [b"INFO", b"commandstats"], [b"INFO", b"keyspace"]]
        )
        self._uses_field_expiry = bool(_FIELD_EXPIRY.search(str(sections)))

    def pages(self) -> Iterator[list[ScannedKey]]:
        for names in scan(self._source, self.database):
            commands = [[b"TYPE", name] for name in names]
            commands += [_usage(name, _FIRST_SAMPLES) for name in names]
            replies = self._source.read(self.database, commands)
            keys = list(
                filter(
                    None, map(self._scanned, names, replies, replies[len(names) :], strict=False)
                )
            )
            yield self._with_field_expiry(keys) if keys and self._uses_field_expiry else keys

    def _with_field_expiry(self, keys: list[ScannedKey]) -> list[ScannedKey]:
        """A hash's first deadline ends its `listpack` encoding, even if it is removed again."""
        commands = [[b"OBJECT", b"ENCODING", key.name] for key in keys]
        return [
            key._replace(may_expire_fields=key.kind == "hash" and encoding != b"listpack")
            for key, encoding in zip(keys, self._source.read(self.database, commands), strict=True)
        ]

    def _scanned(self, name: bytes, kind: bytes | Exception, usage: object) -> ScannedKey | None:
        if isinstance(kind, Exception):
            self.gaps.add("keys that the source's user may not read: allow it ~* +@read")
            return None
        if isinstance(usage, Exception):
            self.gaps.add(f"the sizes of values: {denial('memory|usage', usage)}")
            usage = 0
        may_have_more = isinstance(usage, int) and usage >= _FIRST_SAMPLES * _LEAST_MEMBER_BYTES
        if may_have_more and kind != b"string":
            thorough = _usage(name, LARGE_BYTES // _LEAST_MEMBER_BYTES)
            (usage,) = self._source.read(self.database, [thorough])
        if kind == b"none" or not isinstance(usage, int):
            return None
        return ScannedKey(name, kind.decode(errors="replace"), usage)

    def exact_usage(self, key: ScannedKey) -> int:
        """Returns a usage that includes every member. The source is blocked meanwhile."""
        (usage,) = self._source.read(self.database, [_usage(key.name, 0)])
        return usage if isinstance(usage, int) else key.usage

    def reader_names(self, key: ScannedKey) -> Iterator[bytes]:
        """Yields the names of a stream's groups and consumers."""
        for _, group, *_ in self._ask([b"XINFO", b"GROUPS", key.name])[0]:
            yield group
            yield from (row[1] for row in self._ask([b"XINFO", b"CONSUMERS", key.name, group])[0])

    def whole(self, key: ScannedKey) -> list[KeyRecord]:
        """Reads a small key. Raises `SourceError` if its format is unknown."""
        payload, deadline_ms = self._ask([b"DUMP", key.name], [b"PEXPIRETIME", key.name])
        if payload is None:
            raise KeyGoneError
        deadline_ms = None if deadline_ms < 0 else deadline_ms
        records = read_dump(payload, database=self.database, key=key.name, deadline_ms=deadline_ms)
        return [record for record in records if isinstance(record, KeyRecord)]

    def length(self, key: ScannedKey) -> int:
        length: int = self._ask([LENGTH_COMMANDS[key.kind], key.name])[0]
        if not length:
            raise KeyGoneError
        return length

    def parts(self, key: ScannedKey) -> Iterator[KeyRecord]:
        """Reads a large collection in parts. A stream's consumer groups are left out."""
        name, length = key.name, self.length(key)
        count = max(1, min(PART_MEMBERS, length * PART_BYTES // key.usage))
        head: dict[str, Any] = {"database": self.database, "key": name}
        match key.kind:
            case "list":
                for start in range(0, length, count):
                    (words,) = self._ask(
                        [b"LRANGE", name, b"%d" % start, b"%d" % (start + count - 1)]
                    )
                    yield ListRecord(**head, elements=words)
            case "set":
                for words in self._scan(b"SSCAN", name, count):
                    yield SetRecord(**head, members=words)
            case "zset":
                for words in self._scan(b"ZSCAN", name, count):
                    members = list(zip(words[::2], map(float, words[1::2]), strict=True))
                    yield SortedSetRecord(**head, members=members)
            case "hash":
                for words in self._scan(b"HSCAN", name, count):
                    fields = list(zip(words[::2], words[1::2], strict=True))
                    deadlines = self._field_deadlines(name, words[::2])
                    yield HashRecord(**head, fields=fields, field_deadlines_ms=deadlines)
            case _:
                yield from self._entries(name, length, count)

    def _entries(self, name: bytes, length: int, count: int) -> Iterator[KeyRecord]:
        start = b"-"
        for _ in range(0, length, count):  # producers may be faster than the check
            (entries,) = self._ask([b"XRANGE", name, start, b"+", b"COUNT", b"%d" % count])
            if not entries:
                return
            yield StreamRecord(
                database=self.database,
                key=name,
                items=[EntryItem(_raw_id(text), fields) for text, fields in entries],
            )
            start = b"(" + entries[-1][0]

    def _scan(self, command: bytes, name: bytes, count: int) -> Iterator[Words]:
        cursor = b"0"
        while True:
            ((cursor, words),) = self._ask([command, name, cursor, b"COUNT", b"%d" % count])
            if words:
                yield words
            if cursor == b"0":
                return

    def _field_deadlines(self, name: bytes, fields: Words) -> dict[bytes, int]:
        if not self._source.has_field_deadlines:
            return {}
        (times,) = self._ask([b"HPEXPIRETIME", name, b"FIELDS", b"%d" % len(fields), *fields])
        return {field: ms for field, ms in zip(fields, times, strict=False) if ms > 0}

    def _ask(self, *commands: Words) -> list[Any]:
        if isinstance(self._no_touch_reply, Exception):
            reason = denial("client|no-touch", self._no_touch_reply)
            raise UnreadableError(f"reading a value would mark it as used, because {reason}")
        # The mode is set in every call, because the source may have reconnected.
        _, *replies = self._source.read(self.database, [_NO_TOUCH, *commands])
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, Exception):
                if str(reply).startswith(("WRONGTYPE", "NOGROUP", "ERR no such key")):
                    raise KeyGoneError
                raise UnreadableError(denial(command[0].decode().lower(), reply))
        return replies


def _usage(name: bytes, samples: int) -> Words:
    return [b"MEMORY", b"USAGE", name, b"SAMPLES", b"%d" % samples]


def _raw_id(text: bytes) -> bytes:
    return make_id(*map(int, text.split(b"-")))
