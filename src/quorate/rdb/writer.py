"""Serializes values, for a `DUMP` payload or an RDB file.

A script may store a payload, so the bytes must depend only on the value. That rules out
compression, whose output may differ between library versions. Each value uses the simplest encoding
and declares the oldest RDB version that supports it, so that most servers can load it.
"""

import struct
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from heapq import merge
from io import BytesIO
from typing import IO, Final

from msgspec.structs import replace

from quorate.protocol.stream_ids import split_id
from quorate.rdb.dialects import (
    OF_REDIS_5,
    OF_REDIS_7,
    OF_REDIS_7_2,
    OF_REDIS_7_4,
    OF_REDIS_8_8,
    OF_VALKEY_9,
    Dialect,
)
from quorate.rdb.scanner import crc64
from quorate.rdb.stream_nodes import NodePacker, StreamNode
from quorate.rdb.streams import UNKNOWN_COUNT
from quorate.rdb.values import ConsumerItem, EntryItem, Field, GroupItem, HistoryItem, StreamItem
from quorate.slices import PART_ITEMS, in_parts, pause_point

BufferNodes = Callable[[Iterable[StreamNode]], AbstractContextManager[Iterator[StreamNode]]]
"""Consumes all nodes of a stream, and returns them again. RDB needs their number first."""

_PAYLOAD_DIALECT: Final = Dialect(OF_REDIS_7_4)
"""The replies of `DUMP` are replicated state, so this never changes."""
_STREAM_CODES: Final = {OF_REDIS_5: 15, OF_REDIS_7: 19, OF_REDIS_7_2: 21}
_SHORT_STRING_BYTES: Final = 4096
_WRITES_PER_PAUSE: Final = 1024
_BYTES_PER_PAUSE: Final = 1024 * 1024

_double: Final = struct.Struct("<d").pack
encode_time: Final = struct.Struct("<q").pack


def encode_length(number: int) -> bytes:
    if number < 2**6:
        return number.to_bytes(1)
    if number < 2**14:
        return (0x4000 | number).to_bytes(2)
    return b"\x80" + number.to_bytes(4) if number < 2**32 else b"\x81" + number.to_bytes(8)


def _id(raw: bytes) -> bytes:
    return b"".join(map(encode_length, split_id(raw)))


class Writer:
    """Writes RDB data. Each `add_` method writes a whole value. All methods may pause."""

    def __init__(self, output: IO[bytes], dialect: Dialect) -> None:
        self.key: bytes | None = None
        """The next value's key, which follows its type code in a file. A payload has none."""
        self.version = OF_REDIS_5
        """The oldest RDB version that supports all values so far."""
        self.has_disputed_size = False
        """Whether a stream contains a string that servers of other dialects would misread."""
        self._output = output
        self._dialect = dialect
        self._until_pause = _BYTES_PER_PAUSE

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._until_pause -= self._output.write(data) + _BYTES_PER_PAUSE // _WRITES_PER_PAUSE
        if self._until_pause < 0:
            self._until_pause = _BYTES_PER_PAUSE
            pause_point()

    def write_string(self, data: bytes | bytearray) -> None:
        if len(data) <= _SHORT_STRING_BYTES:
            self.write(encode_length(len(data)) + data)
            return
        self.write(encode_length(len(data)))
        with memoryview(data) as view:
            for start in range(0, len(view), _BYTES_PER_PAUSE):
                self.write(view[start : start + _BYTES_PER_PAUSE])

    def _start(self, code: int, version: int = OF_REDIS_5) -> None:
        assert version <= self._dialect.version
        self.version = max(self.version, version)
        self.write(bytes([code]))
        if self.key is not None:
            self.write_string(self.key)

    def add_string(self, value: bytes | bytearray) -> None:
        self._start(0)
        self.write_string(value)

    def add_list(self, count: int, elements: Iterable[bytes]) -> None:
        self._add_strings(1, count, elements)

    def add_set(self, count: int, members: Iterable[bytes]) -> None:
        self._add_strings(2, count, members)

    def _add_strings(self, code: int, count: int, strings: Iterable[bytes]) -> None:
        self._start(code)
        self.write(encode_length(count))
        for string in strings:
            self.write_string(string)

    def add_sorted_set(self, count: int, members: Iterable[tuple[bytes, float]]) -> None:
        self._start(5)
        self.write(encode_length(count))
        for member, score in members:
            self.write_string(member)
            self.write(_double(score))

    def add_hash(self, count: int, fields: Iterable[Field], earliest_ms: int | None) -> None:
        """Writes a hash. `earliest_ms` is the earliest field deadline, or None if there is none.

        Field deadlines require the dialect of Redis 7.4 or Valkey 9.
        """
        if earliest_ms is None:
            self._add_strings(4, count, (string for field in fields for string in field[:2]))
        elif self._dialect.version >= OF_VALKEY_9:
            self._start(22, OF_VALKEY_9)
            self.write(encode_length(count))
            for field, value, deadline_ms in fields:
                self.write_string(field)
                self.write_string(value)
                self.write(encode_time(-1 if deadline_ms is None else deadline_ms))
        else:
            self._start(24, OF_REDIS_7_4)
            self.write(encode_time(earliest_ms) + encode_length(count))
            for field, value, deadline_ms in fields:
                after_ms = 0 if deadline_ms is None else deadline_ms - earliest_ms + 1
                self.write(encode_length(after_ms))
                self.write_string(field)
                self.write_string(value)

    def add_stream(self, items: Iterable[StreamItem], buffer: BufferNodes) -> None:
        """Writes items in `StreamValue` order. Each consumer's pending entries must be sorted.

        Dialects before Redis 7.2 omit the statistics that their servers do not keep.
        """
        version = min(self._dialect.version, OF_REDIS_7_2)
        self._start(_STREAM_CODES[version], version)
        packer, metadata = NodePacker(self._dialect), _StreamMetadata()
        with buffer(packer.pack(metadata.take_from(items))) as nodes:
            self.write(encode_length(packer.node_count))
            for node_id, listpack in nodes:
                self.write_string(node_id)
                self.write_string(listpack)
        self.has_disputed_size |= packer.has_disputed_size
        if packer.has_disputed_size and self._dialect.version == OF_REDIS_8_8:
            self.version = OF_REDIS_8_8  # tells later releases that the sizes are not padded
        history = metadata.history
        assert history is not None
        self.write(encode_length(packer.entry_count) + _id(history.last_id))
        if version >= OF_REDIS_7:
            self.write(_id(packer.first_id) + _id(history.max_deleted_id))
            self.write(encode_length(history.entries_added))
        self.write(encode_length(len(metadata.groups)))
        for group in metadata.groups:
            self._write_group(group, [*metadata.consumers[group.name].values()])

    def _write_group(self, group: GroupItem, consumers: list[ConsumerItem]) -> None:
        self.write_string(group.name)
        self.write(_id(group.last_id))
        if self._dialect.version >= OF_REDIS_7:
            read = group.entries_read
            self.write(encode_length(UNKNOWN_COUNT if read is None else read))
        self.write(encode_length(sum(len(consumer.pending) for consumer in consumers)))
        for entry_id, time_ms, count in merge(*(consumer.pending for consumer in consumers)):
            self.write(entry_id + encode_time(time_ms) + encode_length(count))
        self.write(encode_length(len(consumers)))
        for consumer in consumers:
            self._write_consumer(consumer)

    def _write_consumer(self, consumer: ConsumerItem) -> None:
        self.write_string(consumer.name)
        self.write(encode_time(consumer.seen_ms))
        if self._dialect.version >= OF_REDIS_7_2:
            self.write(encode_time(-1 if consumer.active_ms is None else consumer.active_ms))
        self.write(encode_length(len(consumer.pending)))
        for part in in_parts(consumer.pending):
            self.write(b"".join([entry_id for entry_id, _, _ in part]))
        while consumer.pending:
            del consumer.pending[-PART_ITEMS:]
            pause_point()


class _StreamMetadata:
    """Collects the items that follow a stream's entries."""

    def __init__(self) -> None:
        self.history: HistoryItem | None = None
        self.groups: list[GroupItem] = []
        self.consumers: dict[bytes, dict[bytes, ConsumerItem]] = defaultdict(dict)
        """The consumers with all their pending entries, by group and name."""

    def take_from(self, items: Iterable[StreamItem]) -> Iterator[EntryItem]:
        """Yields the entries, and keeps the other items."""
        for item in items:
            if isinstance(item, EntryItem):
                yield item
                continue
            pause_point()
            if isinstance(item, HistoryItem):
                self.history = item
            elif isinstance(item, GroupItem):
                self.groups.append(item)
            else:
                whole = self.consumers[item.group].setdefault(item.name, replace(item, pending=[]))
                whole.pending.extend(item.pending)


# ---------------------------------------------------------------------- payloads


def dump_string(value: bytes | bytearray) -> bytes:
    return _payload(lambda writer: writer.add_string(value))


def dump_list(count: int, elements: Iterable[bytes]) -> bytes:
    return _payload(lambda writer: writer.add_list(count, elements))


def dump_set(count: int, members: Iterable[bytes]) -> bytes:
    return _payload(lambda writer: writer.add_set(count, members))


def dump_sorted_set(count: int, members: Iterable[tuple[bytes, float]]) -> bytes:
    return _payload(lambda writer: writer.add_sorted_set(count, members))


def dump_hash(count: int, fields: Iterable[Field], earliest_ms: int | None) -> bytes:
    return _payload(lambda writer: writer.add_hash(count, fields, earliest_ms))


def dump_stream(items: Iterable[StreamItem]) -> bytes:
    return _payload(lambda writer: writer.add_stream(items, _in_memory))


def _in_memory(nodes: Iterable[StreamNode]) -> AbstractContextManager[Iterator[StreamNode]]:
    """Buffers the nodes, and frees each one as soon as it has been written."""
    queue = deque(nodes)
    return nullcontext(queue.popleft() for _ in range(len(queue)))


def _payload(add_value: Callable[[Writer], None]) -> bytes:
    data = BytesIO()
    writer = Writer(data, _PAYLOAD_DIALECT)
    add_value(writer)
    data.write(writer.version.to_bytes(2, "little"))
    data.seek(0)
    checksum = 0
    while part := data.read(_BYTES_PER_PAUSE):
        checksum = crc64(part, checksum)
        pause_point()
    data.write(checksum.to_bytes(8, "little"))
    return data.getvalue()
