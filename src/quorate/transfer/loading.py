"""The commands that write a record into a cluster."""

from itertools import chain

from quorate.kv.commands.hashes.field_expiry import LATEST_FIELD_DEADLINE_MS
from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.protocol.stream_ids import format_id
from quorate.rdb.values import ConsumerItem, EntryItem, GroupItem, HistoryItem, StreamItem
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    ListRecord,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
    StringRecord,
    UnsupportedRecord,
)

Words = list[bytes]

STRING_PIECE_BYTES = 1024 * 1024
"""A longer string grows by `APPEND`, which can build a value longer than any single argument."""
NO_STREAMS = "the cluster has no streams before feature level 7; see `quorate upgrade`"


def obstacle_of(record: KeyRecord, *, has_streams: bool) -> str | None:
    """Returns why a cluster cannot take a record; None if it can, given suitable limits."""
    if record.database >= DATABASES:
        return f"Quorate has the databases 0 to {DATABASES - 1}"
    if isinstance(record, UnsupportedRecord):
        return f"Quorate does not have the type {record.type_name}"
    if isinstance(record, StreamRecord) and not has_streams:
        return NO_STREAMS
    if isinstance(record, StringRecord) and len(record.value) > LARGEST_VALUE_BYTES:
        return f"it has {len(record.value):,} bytes, and a string at most {LARGEST_VALUE_BYTES:,}"
    if isinstance(record, HashRecord) and any(
        deadline_ms > LATEST_FIELD_DEADLINE_MS for deadline_ms in record.field_deadlines_ms.values()
    ):
        return "one of its fields expires after the year 4199, the latest for a field"
    return None


def commands_for(record: KeyRecord, *, may_exist: bool) -> list[Words]:
    """Returns the commands for a record without an obstacle.

    Each part of a collection ends with the deadline of the key. If the key expires between two
    parts, the later part recreates it, and the deadline removes it again.

    Args:
        record: a key, or a part of one.
        may_exist: whether the cluster may have another value in this key.
    """
    key = record.key
    deadline = None if record.deadline_ms is None else b"%d" % max(1, record.deadline_ms)
    if isinstance(record, StringRecord):
        value, step = record.value, STRING_PIECE_BYTES
        if len(value) <= step:
            arguments = [b"SET", key, value]
            return [arguments if deadline is None else [*arguments, b"PXAT", deadline]]
        commands = [
            [b"APPEND" if start else b"SET", key, value[start : start + step]]
            for start in range(0, len(value), step)
        ]
    else:
        commands = [[b"DEL", key]] if may_exist and record.is_first else []
        commands += [arguments for arguments in _additions(record) if len(arguments) > 2]
    if deadline is not None:
        commands.append([b"PEXPIREAT", key, deadline])
    return commands


def _additions(record: KeyRecord) -> list[Words]:
    key = record.key
    if isinstance(record, ListRecord):
        return [[b"RPUSH", key, *record.elements]]
    if isinstance(record, SetRecord):
        return [[b"SADD", key, *record.members]]
    if isinstance(record, SortedSetRecord):
        pairs = [(b"%r" % score, member) for member, score in record.members]
        return [[b"ZADD", key, *chain.from_iterable(pairs)]]
    if isinstance(record, StreamRecord):
        return [_stream_command(key, item) for item in record.items]
    assert isinstance(record, HashRecord)
    by_deadline: dict[int, Words] = {}
    for field, deadline_ms in record.field_deadlines_ms.items():
        by_deadline.setdefault(max(1, deadline_ms), []).append(field)
    return [
        [b"HSET", key, *chain.from_iterable(record.fields)],
        *(expire_fields(key, b"%d" % ms, fields) for ms, fields in by_deadline.items()),
    ]


def _stream_command(key: bytes, item: StreamItem) -> Words:
    """Returns a command that creates the stream and the group if they are missing."""
    words: list[bytes | int | None]
    match item:
        case EntryItem(entry_id, fields):
            return [b"XADD", key, format_id(entry_id), *fields]
        case HistoryItem(last_id, added, max_deleted_id):
            words = [b"HISTORY", format_id(last_id), added, format_id(max_deleted_id)]
        case GroupItem(name, last_id, read):
            words = [b"GROUP", name, format_id(last_id), read]
        case ConsumerItem(group, name, seen_ms, active_ms, pending):
            words = [b"CONSUMER", group, name, seen_ms, active_ms]
            for entry_id, time_ms, count in pending:
                words += [format_id(entry_id), time_ms, count]
    return [b"QUORATE.XLOAD", key, *map(_word, words)]


def _word(value: bytes | int | None) -> bytes:
    return value if isinstance(value, bytes) else b"%d" % (-1 if value is None else value)


def expire_fields(key: bytes, deadline_ms: bytes, fields: Words) -> Words:
    return [b"HPEXPIREAT", key, deadline_ms, b"FIELDS", b"%d" % len(fields), *fields]


def longest_member(record: KeyRecord) -> bytes:
    """Returns the longest argument, other than the key, that a record needs."""
    members: list[bytes] = []
    if isinstance(record, StringRecord):
        return record.value[:STRING_PIECE_BYTES]
    if isinstance(record, ListRecord):
        members = record.elements
    elif isinstance(record, SetRecord):
        members = record.members
    elif isinstance(record, SortedSetRecord):
        members = [member for member, _ in record.members]
    elif isinstance(record, HashRecord):
        members = list(chain.from_iterable(record.fields))
    elif isinstance(record, StreamRecord):
        members = [*chain.from_iterable(map(_strings_in, record.items))]
    return max(members, key=len, default=b"")


def _strings_in(item: StreamItem) -> list[bytes]:
    if isinstance(item, EntryItem):
        return item.fields
    return [] if isinstance(item, HistoryItem) else [item.name]
