"""Encoding-independent representations of the values that are read from and written to RDB.

A reader yields a collection's members lazily, so it never holds the whole collection in memory. All
times are Unix times in milliseconds.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, NamedTuple

import msgspec

PART_MEMBERS = 1_000
PART_BYTES = 256 * 1024
"""A part of a collection ends with the member that reaches one of these two limits."""

Field = tuple[bytes, bytes, int | None]
"""A field of a hash, its value, and its deadline."""

RawId = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
"""The id of a stream's entry; see `stream_ids`."""
Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
"""A counter or timestamp in a stream."""

PendingRow = tuple[RawId, Count, Count]
"""A pending entry: its id, the time of its last delivery, and the number of its deliveries."""


class _Item(msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True):
    """The base class of stream items. Their encoding is part of the log format."""


class EntryItem(_Item, frozen=True, tag=1):
    """An entry of a stream. Its fields and their values alternate."""

    id: RawId
    fields: list[bytes]


class HistoryItem(_Item, frozen=True, tag=2):
    """A stream's metadata, which cannot be derived from its current entries."""

    last_id: RawId
    entries_added: Count
    max_deleted_id: RawId


class GroupItem(_Item, frozen=True, tag=3):
    """A consumer group. `entries_read` is None if it is unknown."""

    name: bytes
    last_id: RawId
    entries_read: Count | None


class ConsumerItem(_Item, frozen=True, tag=4):
    """A consumer and some of its pending entries. The rest follow in items with the same name."""

    group: bytes
    name: bytes
    seen_ms: Count
    """When the consumer last tried to read or claim."""
    active_ms: Count | None
    """When the consumer last received an entry; None if it never did."""
    pending: list[PendingRow]


StreamItem = EntryItem | HistoryItem | GroupItem | ConsumerItem


class StringValue(NamedTuple):
    data: bytes


class ListValue(NamedTuple):
    elements: Iterable[bytes]


class SetValue(NamedTuple):
    members: Iterable[bytes]


class SortedSetValue(NamedTuple):
    members: Iterable[tuple[bytes, float]]


class HashValue(NamedTuple):
    fields: Iterable[Field]


class StreamValue(NamedTuple):
    """A stream: its entries in order, one `HistoryItem`, then each group and its consumers."""

    items: Iterable[StreamItem]


class UnsupportedValue(NamedTuple):
    """A value whose type Quorate does not support, such as a module type."""

    type_name: str


CollectionValue = ListValue | SetValue | SortedSetValue | HashValue | StreamValue
RdbValue = StringValue | CollectionValue | UnsupportedValue


def scored_bytes(member: tuple[bytes, float]) -> int:
    return len(member[0])


def field_bytes(field: Field) -> int:
    return len(field[0]) + len(field[1])


def item_bytes(item: StreamItem) -> int:
    """Estimates a stream item's size, including the overhead of its many small parts."""
    if isinstance(item, EntryItem):
        return sum(map(len, item.fields)) + 8 * len(item.fields)
    if isinstance(item, ConsumerItem):
        return len(item.group) + len(item.name) + 64 * len(item.pending)
    return len(item.name) if isinstance(item, GroupItem) else 0


def parts_of[MemberT](
    members: Iterable[MemberT], size_of: Callable[[MemberT], int]
) -> Iterator[list[MemberT]]:
    """Yields the members in parts, none of which is empty."""
    part: list[MemberT] = []
    size = 0
    for member in members:
        part.append(member)
        size += size_of(member)
        if len(part) == PART_MEMBERS or size >= PART_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def consumer_items(
    group: bytes,
    name: bytes,
    seen_ms: int,
    active_ms: int | None,
    pending: Iterable[PendingRow],
) -> Iterator[ConsumerItem]:
    """Yields a consumer with its pending entries, in one or more items."""
    parts = parts_of(pending, lambda _: 0)
    yield ConsumerItem(group, name, seen_ms, active_ms, next(parts, []))
    for part in parts:
        yield ConsumerItem(group, name, seen_ms, active_ms, part)
