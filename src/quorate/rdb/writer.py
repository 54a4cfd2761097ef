"""Serializes a value as a `DUMP` payload.

A script may store a payload, so the bytes must depend only on the value. That rules out
compression, whose output may differ between library versions. Each value uses the simplest encoding
and declares the oldest RDB version that supports it, so that most servers can load it.
"""

import struct
from collections import defaultdict
from collections.abc import Iterable
from heapq import merge
from io import BytesIO
from typing import Final

from msgspec.structs import replace

from quorate.protocol.stream_ids import MIN_ID, split_id
from quorate.rdb.scanner import crc64
from quorate.rdb.streams import HAS_USUAL_FIELDS, UNKNOWN_COUNT
from quorate.rdb.values import (
    ConsumerItem,
    EntryItem,
    Field,
    GroupItem,
    HistoryItem,
    StreamItem,
    item_bytes,
)
from quorate.slices import PART_ITEMS, in_parts, pause_point

_OF_REDIS_5: Final = 9
_OF_REDIS_7_2: Final = 11
_OF_REDIS_7_4: Final = 12
_NODE_ENTRIES: Final = 100
_NODE_BYTES: Final = 4096
"""Redis's default limits for a stream node."""
_WRITES_PER_PAUSE: Final = 1024
_BYTES_PER_PAUSE: Final = 1024 * 1024
_UNCOUNTED: Final = 0xFFFF

_double: Final = struct.Struct("<d").pack
_time: Final = struct.Struct("<q").pack
_uint32: Final = struct.Struct("<I").pack
_listpack_header: Final = struct.Struct("<IH").pack


def dump_string(value: bytes | bytearray) -> bytes:
    output = _Output(0)
    output.string(value)
    return output.finish(_OF_REDIS_5)


def dump_list(count: int, elements: Iterable[bytes]) -> bytes:
    return _dump_strings(1, count, elements)


def dump_set(count: int, members: Iterable[bytes]) -> bytes:
    return _dump_strings(2, count, members)


def _dump_strings(code: int, count: int, strings: Iterable[bytes]) -> bytes:
    output = _Output(code)
    output.write(_length(count))
    for string in strings:
        output.string(string)
    return output.finish(_OF_REDIS_5)


def dump_sorted_set(count: int, members: Iterable[tuple[bytes, float]]) -> bytes:
    output = _Output(5)
    output.write(_length(count))
    for member, score in members:
        output.string(member)
        output.write(_double(score))
    return output.finish(_OF_REDIS_5)


def dump_hash(count: int, fields: Iterable[Field], earliest_ms: int | None) -> bytes:
    """Serializes a hash. `earliest_ms` is the earliest field deadline, or None if there is none.

    Loading a hash with field deadlines requires Redis 7.4.
    """
    output = _Output(4 if earliest_ms is None else 24)
    if earliest_ms is not None:
        output.write(_time(earliest_ms))
    output.write(_length(count))
    for field, value, deadline_ms in fields:
        if earliest_ms is not None:
            output.write(_length(0 if deadline_ms is None else deadline_ms - earliest_ms + 1))
        output.string(field)
        output.string(value)
    return output.finish(_OF_REDIS_5 if earliest_ms is None else _OF_REDIS_7_4)


class _Output:
    """Builds a payload, starting with its type code. The methods may pause."""

    def __init__(self, code: int) -> None:
        self._data = BytesIO()
        self._until_pause = _BYTES_PER_PAUSE
        self.write(bytes([code]))

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._until_pause -= self._data.write(data) + _BYTES_PER_PAUSE // _WRITES_PER_PAUSE
        if self._until_pause < 0:
            self._until_pause = _BYTES_PER_PAUSE
            pause_point()

    def string(self, data: bytes | bytearray) -> None:
        if len(data) <= _NODE_BYTES:
            self.write(_length(len(data)) + data)
            return
        self.write(_length(len(data)))
        with memoryview(data) as view:
            for start in range(0, len(view), _BYTES_PER_PAUSE):
                self.write(view[start : start + _BYTES_PER_PAUSE])

    def finish(self, version: int) -> bytes:
        self.write(version.to_bytes(2, "little"))
        self._data.seek(0)
        checksum = 0
        while part := self._data.read(_BYTES_PER_PAUSE):
            checksum = crc64(part, checksum)
            pause_point()
        self.write(checksum.to_bytes(8, "little"))
        return self._data.getvalue()


def _length(number: int) -> bytes:
    if number < 2**6:
        return number.to_bytes(1)
    if number < 2**14:
        return (0x4000 | number).to_bytes(2)
    return b"\x80" + number.to_bytes(4) if number < 2**32 else b"\x81" + number.to_bytes(8)


# ---------------------------------------------------------------------- streams


def dump_stream(items: Iterable[StreamItem]) -> bytes:
    """Serializes items in `StreamValue` order. Each consumer's pending entries must be sorted."""
    nodes = _Nodes()
    history: HistoryItem | None = None
    groups: list[GroupItem] = []
    consumers: dict[bytes, dict[bytes, ConsumerItem]] = defaultdict(dict)
    for item in items:
        if isinstance(item, EntryItem):
            nodes.add(item)
            continue
        pause_point()
        if isinstance(item, HistoryItem):
            history = item
        elif isinstance(item, GroupItem):
            groups.append(item)
        else:
            whole = consumers[item.group].setdefault(item.name, replace(item, pending=[]))
            whole.pending.extend(item.pending)
    assert history is not None
    output = _Output(21)
    nodes.write_to(output)
    output.write(_id(history.last_id) + _id(nodes.first_id) + _id(history.max_deleted_id))
    output.write(_length(history.entries_added) + _length(len(groups)))
    for group in groups:
        _write_group(output, group, [*consumers[group.name].values()])
    return output.finish(_OF_REDIS_7_2)


def _write_group(output: _Output, group: GroupItem, consumers: list[ConsumerItem]) -> None:
    output.string(group.name)
    output.write(_id(group.last_id))
    output.write(_length(UNKNOWN_COUNT if group.entries_read is None else group.entries_read))
    output.write(_length(sum(len(consumer.pending) for consumer in consumers)))
    for entry_id, time_ms, count in merge(*(consumer.pending for consumer in consumers)):
        output.write(entry_id + _time(time_ms) + _length(count))
    output.write(_length(len(consumers)))
    for consumer in consumers:
        active_ms = -1 if consumer.active_ms is None else consumer.active_ms
        output.string(consumer.name)
        output.write(_time(consumer.seen_ms) + _time(active_ms) + _length(len(consumer.pending)))
        for part in in_parts(consumer.pending):
            output.write(b"".join([entry_id for entry_id, _, _ in part]))
        while consumer.pending:
            del consumer.pending[-PART_ITEMS:]
            pause_point()


def _id(raw: bytes) -> bytes:
    return b"".join(map(_length, split_id(raw)))


class _Nodes:
    """The entries of a stream, packed as `streams` describes."""

    def __init__(self) -> None:
        self.first_id = MIN_ID
        """The first entry's id; zero if the stream is empty."""
        self._length = 0
        self._closed: list[tuple[bytes, bytes]] = []
        self._open: list[EntryItem] = []
        self._open_bytes = 0

    def add(self, entry: EntryItem) -> None:
        size = item_bytes(entry)
        if len(self._open) == _NODE_ENTRIES or self._open_bytes + size > _NODE_BYTES:
            self._close()
        if not self._length:
            self.first_id = entry.id
        self._length += 1
        self._open.append(entry)
        self._open_bytes += size

    def _close(self) -> None:
        if self._open:
            self._closed.append((self._open[0].id, _listpack(_node_items(self._open))))
            self._open, self._open_bytes = [], 0
            pause_point()

    def write_to(self, output: _Output) -> None:
        """Writes the nodes and the number of entries."""
        self._close()
        output.write(_length(len(self._closed)))
        self._closed.reverse()
        while self._closed:
            for string in self._closed.pop():
                output.string(string)
        output.write(_length(self._length))


def _node_items(entries: list[EntryItem]) -> list[bytes | int]:
    node_ms, node_sequence = split_id(entries[0].id)
    usual = entries[0].fields[::2]
    items: list[bytes | int] = [len(entries), 0, len(usual), *usual, 0]
    for entry in entries:
        time_ms, sequence = split_id(entry.id)
        differences = _signed(time_ms - node_ms), _signed(sequence - node_sequence)
        fields = entry.fields
        if fields[::2] == usual:
            items += [HAS_USUAL_FIELDS, *differences, *fields[1::2], len(usual) + 3]
        else:
            items += [0, *differences, len(fields) // 2, *fields, len(fields) + 4]
    return items


def _signed(difference: int) -> int:
    """Wraps a difference around, like signed 64-bit subtraction."""
    return (difference + 2**63) % 2**64 - 2**63


def _listpack(items: list[bytes | int]) -> bytes:
    body = b"".join([b"".join(map(_listpack_entry, part)) for part in in_parts(items)])
    return b"".join([_listpack_header(len(body) + 7, min(len(items), _UNCOUNTED)), body, b"\xff"])


def _listpack_entry(item: bytes | int) -> bytes:
    if isinstance(item, int):
        if 0 <= item < 2**7:
            return bytes([item, 1])
        if -(2**15) <= item < 2**15:
            return b"\xf1" + item.to_bytes(2, "little", signed=True) + b"\x03"
        return b"\xf4" + item.to_bytes(8, "little", signed=True) + b"\x09"
    length = len(item)
    if length < 2**6:
        return b"%c%b%c" % (0x80 | length, item, length + 1)
    header = (0xE000 | length).to_bytes(2) if length < 2**12 else b"\xf0" + _uint32(length)
    return b"".join([header, item, _back_length(len(header) + length)])


def _back_length(size: int) -> bytes:
    """Encodes the size at the end of an entry: seven bits per byte, to be read backwards.

    For 2**14 - 1, 2**21 - 1 and 2**28 - 1, Redis writes and expects one byte more than necessary.
    Valkey 9 does not, and no encoding suits both.
    """
    count = 1 if size < 2**7 else ((size + 1).bit_length() + 6) // 7
    first, *others = [size >> 7 * place & 0x7F for place in reversed(range(count))]
    return bytes([first, *(0x80 | other for other in others)])
