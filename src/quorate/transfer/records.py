"""Format-independent records of keys, function libraries and scripts, for import and export.

A large collection is split into consecutive records with the same key, so that a reader never has
to hold all of it in memory.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypedDict

import msgspec

from quorate.rdb.values import (
    HashValue,
    ListValue,
    RdbValue,
    SetValue,
    SortedSetValue,
    StreamItem,
    StreamValue,
    StringValue,
    UnsupportedValue,
    field_bytes,
    item_bytes,
    parts_of,
    scored_bytes,
)


class SourceError(Exception):
    """A source cannot be read; the message says where, why, and what to do."""


class InlineCommandError(SourceError):
    """RDB data contains an `InlineCommand`, so it has to be replayed like an append-only file."""


class InlineCommand(NamedTuple):
    """A write between the keys, which Valkey 9.2 sends if it serves a replica without forking."""

    database: int
    arguments: list[bytes]


class KeyRecord(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """The fields common to all records of keys."""

    database: int
    """The database number in the source, which may have more than 16 databases."""
    key: bytes
    deadline_ms: int | None = None
    """The key's expiry as Unix time in milliseconds. It is the same in all of the key's records."""
    is_first: bool = True
    """Whether this is the key's first record."""


class StringRecord(KeyRecord, frozen=True, kw_only=True):
    """A string, in one record. Bitmaps and HyperLogLogs are strings."""

    value: bytes


class ListRecord(KeyRecord, frozen=True, kw_only=True):
    """The next elements of a list, from left to right."""

    elements: list[bytes]


class SetRecord(KeyRecord, frozen=True, kw_only=True):
    """Some members of a set."""

    members: list[bytes]


class SortedSetRecord(KeyRecord, frozen=True, kw_only=True):
    """Some members of a sorted set, with their scores."""

    members: list[tuple[bytes, float]]


class HashRecord(KeyRecord, frozen=True, kw_only=True):
    """The next fields of a hash with their values, and the deadlines of those that expire."""

    fields: list[tuple[bytes, bytes]]
    field_deadlines_ms: dict[bytes, int] = {}


class StreamRecord(KeyRecord, frozen=True, kw_only=True):
    """The next items of a stream, in the order of `StreamValue`."""

    items: list[StreamItem]


class UnsupportedRecord(KeyRecord, frozen=True, kw_only=True):
    """A key whose type Quorate does not support, such as a module type."""

    type_name: str


class OversizedRecord(KeyRecord, frozen=True, kw_only=True):
    """The last record of a key whose string or member is too long to be worth reading."""

    length: int


class LibraryRecord(msgspec.Struct, frozen=True):
    """A library of functions, as `FUNCTION LOAD` takes it."""

    code: bytes


class ScriptRecord(msgspec.Struct, frozen=True):
    """A script, as `SCRIPT LOAD` takes it."""

    code: bytes


CLOCK_SCRIPT = b"return redis.call('TIME')"
"""An import reads the cluster's Unix time with this script. Exports leave it out."""

Record = (
    StringRecord
    | ListRecord
    | SetRecord
    | SortedSetRecord
    | HashRecord
    | StreamRecord
    | UnsupportedRecord
    | OversizedRecord
    | LibraryRecord
    | ScriptRecord
)


def value_records(head: KeyRecord, value: RdbValue) -> Iterator[Record]:
    """Splits a value into records; an empty collection has none. `head` describes the first."""
    match value:
        case StringValue(data):
            yield StringRecord(**common_fields(head), value=data)
        case ListValue(elements):
            for common, strings in _parts(head, elements, len):
                yield ListRecord(**common, elements=strings)
        case SetValue(members):
            for common, strings in _parts(head, members, len):
                yield SetRecord(**common, members=strings)
        case SortedSetValue(scored):
            for common, pairs in _parts(head, scored, scored_bytes):
                yield SortedSetRecord(**common, members=pairs)
        case HashValue(fields):
            for common, part in _parts(head, fields, field_bytes):
                yield HashRecord(
                    **common,
                    fields=[(field, content) for field, content, _ in part],
                    field_deadlines_ms={field: ms for field, _, ms in part if ms is not None},
                )
        case StreamValue(items):
            for common, some in _parts(head, items, item_bytes):
                yield StreamRecord(**common, items=some)
        case UnsupportedValue(type_name):
            yield UnsupportedRecord(**common_fields(head), type_name=type_name)


class _Common(TypedDict):
    """The attributes of `KeyRecord`."""

    database: int
    key: bytes
    deadline_ms: int | None
    is_first: bool


def common_fields(head: KeyRecord, part: int = 0) -> _Common:
    """Returns the attributes that the record with this number takes from a key's first record."""
    is_first = head.is_first and part == 0
    return _Common(
        database=head.database, key=head.key, deadline_ms=head.deadline_ms, is_first=is_first
    )


def _parts[MemberT](
    head: KeyRecord, members: Iterable[MemberT], size_of: Callable[[MemberT], int]
) -> Iterator[tuple[_Common, list[MemberT]]]:
    for number, part in enumerate(parts_of(members, size_of)):
        yield common_fields(head, number), part
