"""Encodes exported data as an RDB file, which Redis and Valkey load at startup.

The header declares the oldest RDB version that covers the content, so that most servers accept the
file. That version is known only after the last key, so the content goes to a temporary file first.
As a result, an export that fails on some key produces no output at all.
"""

import re
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, groupby
from typing import Any, Final

from quorate.rdb.dialects import OF_REDIS_5, OF_REDIS_7, OF_REDIS_7_4, OF_VALKEY_9, Dialect
from quorate.rdb.scanner import crc64
from quorate.rdb.values import GroupItem, HistoryItem, StreamItem
from quorate.rdb.writer import Writer, encode_length, encode_time
from quorate.transfer.rdb import Opcode
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    LibraryRecord,
    ListRecord,
    Record,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
    StringRecord,
)
from quorate.transfer.spool import OpenSpool, spooled

_BLOCK_BYTES: Final = 64 * 1024
_VALKEY_API: Final = re.compile(rb"(?<![\w.])server\.\w")


class OldServerError(Exception):
    """The server cannot store some of the data; the message says which, and what to do."""


class RdbFile:
    """Encodes one file. The attributes describe the file once `blocks` is exhausted."""

    def __init__(self, dialect: Dialect, open_spool: OpenSpool) -> None:
        self.version = OF_REDIS_5
        self.has_disputed_size = False
        """See `Writer.has_disputed_size`."""
        self.valkey_libraries: list[bytes] = []
        """In a file for Redis, the first line of each library that seems to use `server`."""
        self._dialect = dialect
        self._open_spool = open_spool
        self._database: int | None = None

    def blocks(self, records: Iterable[Record]) -> Iterator[bytes]:
        """Yields the file's bytes. Scripts are left out, since servers do not save them in RDB.

        Raises:
            OldServerError: the dialect has no encoding for a record.
        """
        with self._open_spool() as content:
            writer = Writer(content, self._dialect)
            for _, same_key in groupby(records, _name_of):
                self._write(writer, same_key)
            writer.write(bytes([Opcode.END]))
            self.version = max(self.version, writer.version)
            self.has_disputed_size = writer.has_disputed_size
            header = (b"VALKEY%03d" if self.version >= OF_VALKEY_9 else b"REDIS%04d") % self.version
            content.seek(0)
            checksum = 0
            for block in chain([header], iter(partial(content.read, _BLOCK_BYTES), b"")):
                checksum = crc64(block, checksum)
                yield block
        yield checksum.to_bytes(8, "little")

    def _write(self, writer: Writer, records: Iterator[Record]) -> None:
        """Writes all records of one key, or a run of libraries and scripts."""
        for record in records:
            if isinstance(record, LibraryRecord):
                self._write_library(writer, record.code)
            elif isinstance(record, KeyRecord):
                self._start_key(writer, record)
                self._write_value(writer, record, chain([record], records))

    def _write_library(self, writer: Writer, code: bytes) -> None:
        if self._dialect.version < OF_REDIS_7:
            raise OldServerError(
                "function libraries need Redis 7.0 or Valkey: export for such a server, or leave "
                "the libraries out with --match '*'"
            )
        if not self._dialect.is_valkey and _VALKEY_API.search(code):
            self.valkey_libraries.append(code.partition(b"\n")[0])
        self.version = OF_REDIS_7
        writer.write(bytes([Opcode.LIBRARY]))
        writer.write_string(code)

    def _start_key(self, writer: Writer, head: KeyRecord) -> None:
        if head.database != self._database:
            self._database = head.database
            writer.write(bytes([Opcode.DATABASE]) + encode_length(head.database))
        if head.deadline_ms is not None:
            writer.write(bytes([Opcode.DEADLINE_MS]) + encode_time(head.deadline_ms))
        writer.key = head.key

    def _write_value(self, writer: Writer, head: KeyRecord, records: Iterator[Record]) -> None:
        if isinstance(head, StringRecord):
            writer.add_string(head.value)
        elif isinstance(head, StreamRecord):
            items = _with_valid_counts(chain.from_iterable(map(_members_of, records)))
            writer.add_stream(items, partial(spooled, self._open_spool))
        else:
            totals = _Totals()
            with spooled(self._open_spool, map(totals.add, records)) as parts:
                self._write_members(writer, head, totals, chain.from_iterable(parts))

    def _write_members(
        self, writer: Writer, head: KeyRecord, totals: _Totals, members: Iterator[Any]
    ) -> None:
        if isinstance(head, ListRecord):
            writer.add_list(totals.count, members)
        elif isinstance(head, SetRecord):
            writer.add_set(totals.count, members)
        elif isinstance(head, SortedSetRecord):
            writer.add_sorted_set(totals.count, members)
        elif totals.earliest_ms is None or self._dialect.version >= OF_REDIS_7_4:
            writer.add_hash(totals.count, members, totals.earliest_ms)
        else:
            raise OldServerError(
                f"the hash {repr(head.key)[1:]} in database {head.database} has fields that "
                "expire, which need Redis 7.4 or Valkey 9.0: export for such a server, or remove "
                "the expiry times with HPERSIST"
            )


class _Totals:
    """Collects what RDB states before a collection's members."""

    def __init__(self) -> None:
        self.count = 0
        self.earliest_ms: int | None = None
        """The earliest deadline of a hash field."""

    def add(self, record: Record) -> list[Any]:
        """Counts a record's members, and returns them."""
        members = _members_of(record)
        self.count += len(members)
        if isinstance(record, HashRecord) and record.field_deadlines_ms:
            earliest_ms = min(record.field_deadlines_ms.values())
            if self.earliest_ms is None or earliest_ms < self.earliest_ms:
                self.earliest_ms = earliest_ms
        return members


def _with_valid_counts(items: Iterable[StreamItem]) -> Iterator[StreamItem]:
    """Marks a group's `entries_read` as unknown if it exceeds the number of entries ever added.

    `XGROUP` accepts such a count, but a server that checks it rejects the whole file.
    """
    added = 0
    for item in items:
        if isinstance(item, HistoryItem):
            added = item.entries_added
        if isinstance(item, GroupItem) and (item.entries_read or 0) > added:
            yield GroupItem(item.name, item.last_id, None)
        else:
            yield item


def _name_of(record: Record) -> tuple[int, bytes] | None:
    return (record.database, record.key) if isinstance(record, KeyRecord) else None


def _members_of(record: Record) -> list[Any]:
    match record:
        case ListRecord():
            return record.elements
        case SetRecord() | SortedSetRecord():
            return record.members
        case HashRecord():
            deadlines_ms = record.field_deadlines_ms
            return [(field, value, deadlines_ms.get(field)) for field, value in record.fields]
        case StreamRecord():
            return record.items
    raise AssertionError(f"{type(record).__name__} has no members")
