"""Packs small collections, and computes the memory of what a database keeps.

The sizes decide which write is refused at `maxmemory`. So they follow from the content alone, and
level 5 fixes them. `python -m benchmarks.collection_memory` compares them with real memory.
"""

from typing import Final

import msgspec

from quorate.kv.data.types.collection import Collection
from quorate.kv.data.values import Expiring, Kept, Packed, Stored, Value

KEY_BYTES: Final = 120
"""The memory of a key that holds a string, without the bytes of key and string."""
DEADLINE_BYTES: Final = 120
_PACKED_BYTES: Final = 48
_COLLECTION_BYTES: Final = 500

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode


def pack(value: Collection) -> Kept:
    """Returns the form in which a collection is kept, and notes its present size in it."""
    if value.is_small:
        # Copied, because the encoder's result keeps the room that it had reserved.
        return Packed(type(value), bytes(memoryview(_encode(value.packed()))), value.content_bytes)
    value.counted_bytes = _COLLECTION_BYTES + value.size
    return value


def unpack(kept: Kept) -> Value:
    """Returns the value for a command."""
    if type(kept) is not Packed:
        return kept
    value = kept.kind()
    value.unpack(_decode(kept.data))
    value.content_bytes = kept.content_bytes
    return value


def size_of(key: bytes, stored: Stored) -> int:
    """Returns the computed memory of a key and its value, in bytes."""
    if type(stored) is bytes:
        return KEY_BYTES + len(key) + len(stored)
    if type(stored) is Expiring:
        return DEADLINE_BYTES + len(key) + size_of(key, stored.value)
    if type(stored) is Packed:
        return KEY_BYTES + len(key) + _PACKED_BYTES + len(stored.data)
    return (
        KEY_BYTES
        + len(key)
        + (stored.counted_bytes if isinstance(stored, Collection) else len(stored))
    )
