"""What every source of data yields, whatever its format.

A large collection comes in several records with one key, which follow each other, so that no reader
has to hold all of it.
"""

import msgspec

PART_MEMBERS = 1_000
PART_BYTES = 256 * 1024
"""A record of a collection ends with the member that reaches one of these two limits."""


class SourceError(Exception):
    """A source cannot be read; the text says where, why, and what to do."""


class KeyRecord(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """What the records of all keys have.

    Attributes:
        database: its number in the source, where there may be more than 16.
        key: its name.
        deadline_ms: when it expires, in milliseconds since 1970; equal in all records of the key.
        is_first: whether no record of this key came before.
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
