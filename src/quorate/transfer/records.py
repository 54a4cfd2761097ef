"""What every source of data yields, whatever its format.

A large collection comes in several records with one key, which follow each other, so that no reader
has to hold all of it.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Protocol, TypeVar

import msgspec

MemberT = TypeVar("MemberT")

PART_MEMBERS = 1_000
PART_BYTES = 256 * 1024
"""A record of a collection ends with the member that reaches one of these two limits."""


class SourceError(Exception):
    """A source cannot be read; the message says where, why, and what to do."""


class ByteStream(Protocol):
    """What a source is read from: a file, a pipe or a socket."""

    def read(self, size: int, /) -> bytes:
        """Up to `size` bytes; none only at the end."""
        ...


class KeyRecord(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """What the records of all keys have.

    Attributes:
        database: its number in the source, where there may be more than 16.
        key: its name.
        deadline_ms: when it expires, in milliseconds since 1970; equal in all records of the key.
        is_first: whether this is the key's first record.
    """

    database: int
    key: bytes
    deadline_ms: int | None = None
    is_first: bool = True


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


class UnsupportedRecord(KeyRecord, frozen=True, kw_only=True):
    """A key of a type that Quorate does not have, such as `stream` or that of a module."""

    type_name: str


class LibraryRecord(msgspec.Struct, frozen=True):
    """A library of functions, as `FUNCTION LOAD` takes it."""

    code: bytes


class ScriptRecord(msgspec.Struct, frozen=True):
    """A script, as `SCRIPT LOAD` takes it."""

    code: bytes


Record = (
    StringRecord
    | ListRecord
    | SetRecord
    | SortedSetRecord
    | HashRecord
    | UnsupportedRecord
    | LibraryRecord
    | ScriptRecord
)

Field = tuple[bytes, bytes, int | None]
"""A field of a hash, its value, and its deadline in milliseconds since 1970."""


def list_records(head: KeyRecord, elements: Iterable[bytes]) -> Iterator[ListRecord]:
    """Splits a list into records; an empty one has none. `head` describes the first."""
    for part, is_first in _parts(head, elements, len):
        yield ListRecord(
            database=head.database,
            key=head.key,
            deadline_ms=head.deadline_ms,
            is_first=is_first,
            elements=part,
        )


def set_records(head: KeyRecord, members: Iterable[bytes]) -> Iterator[SetRecord]:
    """Splits a set into records; an empty one has none. `head` describes the first."""
    for part, is_first in _parts(head, members, len):
        yield SetRecord(
            database=head.database,
            key=head.key,
            deadline_ms=head.deadline_ms,
            is_first=is_first,
            members=part,
        )


def sorted_set_records(
    head: KeyRecord, members: Iterable[tuple[bytes, float]]
) -> Iterator[SortedSetRecord]:
    """Splits a sorted set into records; an empty one has none. `head` describes the first."""
    for part, is_first in _parts(head, members, lambda member: len(member[0])):
        yield SortedSetRecord(
            database=head.database,
            key=head.key,
            deadline_ms=head.deadline_ms,
            is_first=is_first,
            members=part,
        )


def hash_records(head: KeyRecord, fields: Iterable[Field]) -> Iterator[HashRecord]:
    """Splits a hash into records; an empty one has none. `head` describes the first."""
    for part, is_first in _parts(head, fields, lambda field: len(field[0]) + len(field[1])):
        yield HashRecord(
            database=head.database,
            key=head.key,
            deadline_ms=head.deadline_ms,
            is_first=is_first,
            fields=[(field, value) for field, value, _ in part],
            field_deadlines_ms={field: at_ms for field, _, at_ms in part if at_ms is not None},
        )


def _parts(
    head: KeyRecord, members: Iterable[MemberT], size_of: Callable[[MemberT], int]
) -> Iterator[tuple[list[MemberT], bool]]:
    part: list[MemberT] = []
    size, is_first = 0, head.is_first
    for member in members:
        part.append(member)
        size += size_of(member)
        if len(part) == PART_MEMBERS or size >= PART_BYTES:
            yield part, is_first
            part, size, is_first = [], 0, False
    if part:
        yield part, is_first
