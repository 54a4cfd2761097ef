"""Stream *blocks*: up to 100 consecutive stream entries, packed into one string.

    1 byte      the current number of entries
    1 byte      the number of entries ever added
    20 bytes    for each entry: its id, and where its fields start and end in the data
    the data    for each entry ever added: its fields and values, as a MessagePack array

With this layout, an entry can be added, found, read or removed without decoding the others. As in
Redis, a removed entry's data stays until the whole block is removed. An empty string represents a
block without entries.

Approximate trimming reveals block boundaries to clients, so level 7 fixes both block limits.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final

import msgspec

from quorate.protocol.stream_ids import ID_BYTES

BLOCK_ENTRIES: Final = 100
BLOCK_DATA_BYTES: Final = 4096
"""A longer entry has a block of its own."""

_HEAD_BYTES: Final = 2
RECORD_BYTES: Final = ID_BYTES + 4
_TO_THE_END: Final = 0

_pack_head: Final = Struct("BB").pack
_pack_span: Final = Struct(">HH").pack
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


def encode_fields(fields: Sequence[bytes]) -> bytes:
    """Returns the data of an entry."""
    return _encode(fields)


def entry_count(block: bytes) -> int:
    return block[0] if block else 0


def new_block(entry_id: bytes, data: bytes) -> bytes:
    end = len(data) if len(data) <= BLOCK_DATA_BYTES else _TO_THE_END
    return b"".join((_pack_head(1, 1), entry_id, _pack_span(0, end), data))


def has_room(block: bytes, data: bytes) -> bool:
    """Whether an entry can be added to a block that is not empty."""
    used = len(block) - _HEAD_BYTES - RECORD_BYTES * block[0]
    return block[1] < BLOCK_ENTRIES and used + len(data) <= BLOCK_DATA_BYTES


def with_entry(block: bytes, entry_id: bytes, data: bytes) -> bytes:
    """Returns a block with one more entry at its end."""
    first = _HEAD_BYTES + RECORD_BYTES * block[0]
    used = len(block) - first
    head, span = _pack_head(block[0] + 1, block[1] + 1), _pack_span(used, used + len(data))
    return b"%b%b%b%b%b%b" % (head, block[_HEAD_BYTES:first], entry_id, span, block[first:], data)


def without_entries(block: bytes, start: int, stop: int) -> bytes:
    """Returns a block without the entries from one position up to another, exclusive."""
    left = block[0] - (stop - start)
    if not left:
        return b""
    before = block[_HEAD_BYTES : _HEAD_BYTES + RECORD_BYTES * start]
    after = block[_HEAD_BYTES + RECORD_BYTES * stop :]
    return b"".join((_pack_head(left, block[1]), before, after))


def position_of(block: bytes, entry_id: bytes) -> int:
    """Returns how many entries have a lesser id."""
    return count_below(block, entry_id, _HEAD_BYTES, RECORD_BYTES, entry_count(block))


def id_at(block: bytes, position: int) -> bytes:
    start = _HEAD_BYTES + RECORD_BYTES * position
    return block[start : start + ID_BYTES]


def last_id_in(block: bytes) -> bytes:
    return id_at(block, block[0] - 1)


def fields_at(block: bytes, position: int) -> list[bytes]:
    """Returns the fields of an entry, each followed by its value."""
    first = _HEAD_BYTES + RECORD_BYTES * block[0]
    span = _HEAD_BYTES + RECORD_BYTES * position + ID_BYTES
    start, end = block[span] << 8 | block[span + 1], block[span + 2] << 8 | block[span + 3]
    if end == _TO_THE_END:
        return _decode(memoryview(block)[first:])
    return _decode(block[first + start : first + end])


def count_below(packed: bytes, entry_id: bytes, offset: int, width: int, count: int) -> int:
    """Returns how many of `count` packed records have a lesser id, without unpacking them.

    The records begin at `offset`, and have `width` bytes. Each begins with an id, and these ascend.
    """
    if packed[offset : offset + ID_BYTES] >= entry_id:  # queues are mostly used at their head
        return 0
    low, high = 0, count
    while low < high:
        middle = (low + high) // 2
        start = offset + middle * width
        if packed[start : start + ID_BYTES] < entry_id:
            low = middle + 1
        else:
            high = middle
    return low
