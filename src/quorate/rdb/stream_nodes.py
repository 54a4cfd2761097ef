"""Packs a stream's entries into the nodes that `streams` describes."""

import struct
from collections.abc import Iterable, Iterator
from typing import Final

from quorate.protocol.stream_ids import MIN_ID, split_id
from quorate.rdb.dialects import DISPUTED_SIZES, Dialect
from quorate.rdb.streams import HAS_USUAL_FIELDS
from quorate.rdb.values import EntryItem, item_bytes
from quorate.slices import in_parts, pause_point

StreamNode = tuple[bytes, bytes]
"""A node's id and its listpack."""

_NODE_ENTRIES: Final = 100
_NODE_BYTES: Final = 4096
"""Redis's default limits for a stream node."""
_UNCOUNTED: Final = 0xFFFF

_uint32: Final = struct.Struct("<I").pack
_listpack_header: Final = struct.Struct("<IH").pack


class NodePacker:
    """Packs one stream. The attributes describe the nodes that `pack` has yielded."""

    def __init__(self, dialect: Dialect) -> None:
        self.first_id = MIN_ID
        """The first entry's id; zero if the stream is empty."""
        self.entry_count = 0
        self.node_count = 0
        self.has_disputed_size = False
        self._pads_sizes = dialect.pads_sizes

    def pack(self, entries: Iterable[EntryItem]) -> Iterator[StreamNode]:
        """Yields the nodes. It may pause."""
        waiting: list[EntryItem] = []
        waiting_bytes = 0
        for entry in entries:
            size = item_bytes(entry)
            if waiting and (len(waiting) == _NODE_ENTRIES or waiting_bytes + size > _NODE_BYTES):
                yield self._node(waiting)
                waiting, waiting_bytes = [], 0
            waiting.append(entry)
            waiting_bytes += size
        if waiting:
            yield self._node(waiting)

    def _node(self, entries: list[EntryItem]) -> StreamNode:
        if not self.node_count:
            self.first_id = entries[0].id
        self.node_count += 1
        self.entry_count += len(entries)
        items = _node_items(entries)
        body = b"".join([b"".join(map(self._listpack_entry, part)) for part in in_parts(items)])
        header = _listpack_header(len(body) + 7, min(len(items), _UNCOUNTED))
        pause_point()
        return entries[0].id, b"".join([header, body, b"\xff"])

    def _listpack_entry(self, item: bytes | int) -> bytes:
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
        return b"".join([header, item, self._back_length(len(header) + length)])

    def _back_length(self, size: int) -> bytes:
        """Encodes the size at the end of an entry: seven bits per byte, to be read backwards."""
        count = (size.bit_length() + 6) // 7
        if size in DISPUTED_SIZES:
            self.has_disputed_size = True
            count += self._pads_sizes
        first, *others = [size >> 7 * place & 0x7F for place in reversed(range(count))]
        return bytes([first, *(0x80 | other for other in others)])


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
