"""Converts a stream to and from the `StreamItem`s that `DUMP`, `RESTORE`, import and export use."""

from collections.abc import Iterator
from typing import Final

from quorate.kv.commands.members import checked_length
from quorate.kv.commands.streams.arguments import check_name
from quorate.kv.commands.streams.consumers import ASSIGN_STEPS
from quorate.kv.data.deadlines import shifted
from quorate.kv.data.types.streams.groups import (
    NEVER_ACTIVE,
    PENDING_ENTRY_BYTES,
    UNKNOWN_COUNT,
    Group,
    PendingEntry,
)
from quorate.kv.data.types.streams.rows import ROW_STEPS
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.context import Context
from quorate.kv.errors import RefusedError
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.stream_ids import MIN_ID
from quorate.rdb.values import (
    ConsumerItem,
    EntryItem,
    GroupItem,
    HistoryItem,
    StreamItem,
    consumer_items,
    item_bytes,
)

_ENTRY_STEPS: Final = 6 * ROW_STEPS
_GROUP_STEPS: Final = 8 * ROW_STEPS
"""The cost of adding a group or a consumer."""


def entry_items(stream: Stream) -> Iterator[StreamItem]:
    return (EntryItem(entry_id, fields) for entry_id, fields in stream.entries())


def items_after_entries(stream: Stream, shift_ms: int) -> Iterator[StreamItem]:
    """Yields the history, the groups and their consumers. `Clock` explains `shift_ms`."""

    def date_of(time_ms: int) -> int:
        return max(0, shifted(time_ms, shift_ms))

    yield HistoryItem(stream.last_id, stream.entries_added, stream.max_deleted_id)
    for group in stream.groups():
        read = None if group.entries_read == UNKNOWN_COUNT else group.entries_read
        yield GroupItem(group.name, group.last_id, read)
        for consumer in group.consumers():
            active_ms = None if consumer.active_ms == NEVER_ACTIVE else date_of(consumer.active_ms)
            pending = (
                (each.entry_id, date_of(each.delivered_ms), min(each.deliveries, MAX_INTEGER))
                for each in group.pending_from(MIN_ID, consumer)
            )
            seen_ms = date_of(consumer.seen_ms)
            yield from consumer_items(group.name, consumer.name, seen_ms, active_ms, pending)


def check_item(context: Context, stream: Stream, item: StreamItem) -> int:
    """Validates an item and charges for `add_item`. Returns the estimated memory growth.

    Raises:
        RefusedError: the item cannot be added to the stream.
    """
    if isinstance(item, EntryItem):
        if item.id <= stream.last_id or not item.fields or len(item.fields) % 2:
            raise RefusedError("Bad data format")
        size = checked_length(context, item.fields)
        context.spend(_ENTRY_STEPS + len(item.fields) + 2 * size // COPIED_PER_STEP)
        return size
    context.spend(_GROUP_STEPS + 4 * item_bytes(item) // COPIED_PER_STEP)
    if isinstance(item, HistoryItem):
        if item.last_id < stream.top_id:
            raise RefusedError("the last ID is smaller than that of the stream's last entry")
        return 0
    group = item.name if isinstance(item, GroupItem) else item.group
    check_name(group)
    check_name(item.name)
    pending = len(item.pending) if isinstance(item, ConsumerItem) else 0
    context.spend(ASSIGN_STEPS * pending)
    return stream.size_for(3, len(group) + 2 * len(item.name)) + PENDING_ENTRY_BYTES * pending


def add_item(context: Context, stream: Stream, item: StreamItem) -> None:
    """Adds an item that `check_item` has accepted. It may pause."""
    match item:
        case EntryItem(entry_id, fields):
            stream.add(entry_id, fields)
        case HistoryItem(last_id, added, max_deleted_id):
            stream.last_id, stream.max_deleted_id = last_id, max_deleted_id
            stream.entries_added = max(added, stream.length)
        case GroupItem(name, last_id, read):
            _group(stream, name).move_to(last_id, UNKNOWN_COUNT if read is None else read)
        case ConsumerItem():
            _add_consumer(_group(stream, item.group), item, context.keyspace.clock.shift_ms)


def _group(stream: Stream, name: bytes) -> Group:
    return stream.group(name) or stream.add_group(name, MIN_ID, UNKNOWN_COUNT)


def _add_consumer(group: Group, item: ConsumerItem, shift_ms: int) -> None:
    def time_of(date_ms: int) -> int:
        return max(0, shifted(date_ms, -shift_ms))

    number = (group.consumer(item.name) or group.add_consumer(item.name, 0)).number
    active_ms = NEVER_ACTIVE if item.active_ms is None else time_of(item.active_ms)
    group.set_times(number, seen_ms=time_of(item.seen_ms), active_ms=active_ms)
    group.assign([PendingEntry(id_, number, time_of(ms), count) for id_, ms, count in item.pending])
