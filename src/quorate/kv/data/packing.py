"""The in-memory representations of stored values, and their computed memory.

*Computed memory* is an estimate of memory use that decides which writes are rejected at
`maxmemory`. All nodes must agree on it, so it depends only on replicated state, and the level fixes
the formulas. `python -m benchmarks.sizes.collection_memory` compares them with real memory use.
"""

from collections import deque
from typing import Final, final

import msgspec
from mypy_extensions import mypyc_attr

from quorate.defragmentation import LONGEST_MOVED_BYTES, Mover
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.packed import (
    EXPIRING_HASH,
    HASH,
    LIST,
    PACKED_BYTES,
    SET,
    Packed,
    first_deadline_ms,
    moved_packed,
)
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.untracked import untracked_class
from quorate.kv.data.values import Growing, Leftovers, Value, WalkRemains
from quorate.protocol.levels import Since

KEY_BYTES: Final = 120
"""The memory of a key that holds a string, without the bytes of key and string."""
_DEADLINE_BYTES: Final = 72
_OLD_DEADLINE_BYTES: Final = 120
_COLLECTION_BYTES: Final = 500

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode

_WAITING_VALUES: Final = 64


@final
@mypyc_attr(acyclic=True)
class Encoded:
    """A small collection as one immutable MessagePack string, which `Packed` replaces at level 9.

    Each command gets its own decoded collection, which the database encodes again after a change.
    """

    def __init__(self, kind: type[Collection], data: bytes, content_bytes: int) -> None:
        self.kind = kind
        self.data = data
        """The whole collection, encoded as a single snapshot part."""
        self.content_bytes = content_bytes


@final
@mypyc_attr(acyclic=True)
class Expiring:
    """An immutable value-deadline pair. It expires in the first entry at or after the deadline."""

    def __init__(self, value: Kept, deadline_ms: int) -> None:
        self.value = value
        self.deadline_ms = deadline_ms


globals()["Encoded"] = untracked_class(Encoded(Collection, b"", 0))
globals()["Expiring"] = untracked_class(Expiring(b"", 0))

type Kept = Value | Packed | Encoded
type Stored = Kept | Expiring


def with_deadline(stored: Stored) -> tuple[Kept, int]:
    """Returns the value and its deadline, which is 0 if the value does not expire."""
    return (stored.value, stored.deadline_ms) if type(stored) is Expiring else (stored, 0)


def field_deadline_of(stored: Stored | None) -> int:
    """Returns the deadline under which a hash with expiring fields is indexed; otherwise 0."""
    kept = stored.value if type(stored) is Expiring else stored
    if type(kept) is Packed:
        return first_deadline_ms(kept)
    return kept.counted_deadline_ms if isinstance(kept, Collection) else 0


def hash_in(stored: Stored | None) -> Hash:
    """Returns the hash for which `field_deadline_of` has returned a deadline."""
    assert stored is not None
    fields = value_of(with_deadline(stored)[0])
    assert isinstance(fields, Hash)
    return fields


def unpacked_form(value: Collection, level: int) -> Kept:
    """Returns the stored form of a collection that is not to be packed, and records its size.

    Only a collection from before level 9 can be small here, and is then `Encoded`.
    """
    if value.is_temporary:
        value.make_permanent()
    if value.is_small:
        # Copy the result, because the encoder's output keeps its spare capacity.
        data = b"".join([_encode(value.as_part()), b""])
        return Encoded(type(value), data, value.content_bytes)
    value.level = level
    value.counted_bytes = _COLLECTION_BYTES + value.size
    return value


def value_of(kept: Kept) -> Value:
    """Returns the value in the form that commands use."""
    if type(kept) is Packed:
        return collection_of(kept)
    if type(kept) is not Encoded:
        return kept
    value = kept.kind()
    value.adopt(_decode(kept.data))
    value.content_bytes = kept.content_bytes
    return value


def collection_of(packed: Packed) -> Collection:
    """Returns a temporary object for one command."""
    layout = packed.layout
    if layout is HASH or layout is EXPIRING_HASH:
        return Hash(packed)
    if layout is LIST:
        return List(packed)
    return Set(packed) if layout is SET else SortedSet(packed)


def moved(mover: Mover, stored: Stored) -> Stored:
    """Returns an equal value (`quorate.defragmentation`). An unpacked collection is not copied."""
    if type(stored) is not Expiring:
        return _moved_value(mover, stored)
    value = _moved_value(mover, stored.value)
    if value is stored.value and mover.stays(stored):
        return stored
    copy = Expiring(value, mover.integer(stored.deadline_ms))
    mover.count(copy, PACKED_BYTES)
    return copy


def _moved_value(mover: Mover, kept: Kept) -> Kept:
    if type(kept) is bytes:
        return mover.string(kept)
    if type(kept) is Packed:
        return moved_packed(mover, kept)
    if type(kept) is Encoded:
        data = mover.string(kept.data)
        if data is kept.data and mover.stays(kept):
            return kept
        copy = Encoded(kept.kind, data, mover.integer(kept.content_bytes))
        mover.count(copy, PACKED_BYTES)
        return copy
    if type(kept) is Growing and len(kept) <= LONGEST_MOVED_BYTES and not mover.stays(kept):
        growing = Growing.copy_of(kept, kept.walks)
        mover.count(growing, PACKED_BYTES)
        return growing
    return kept


# ---------------------------------------------------------------------- computed memory


def deadline_bytes(level: int, *, keys: int, key_bytes: int) -> int:
    """Returns the computed memory of the deadlines of keys with this total length."""
    if level >= Since.SMALL_DEADLINES:
        return _DEADLINE_BYTES * keys
    return _OLD_DEADLINE_BYTES * keys + key_bytes


def unpacking_bytes(packed: Packed, level: int) -> int:
    """Returns how much more computed memory a collection takes once it is unpacked."""
    value = collection_of(packed)
    value.level = level
    return _COLLECTION_BYTES + value.size - PACKED_BYTES - len(packed.data)


def size_of(key: bytes, stored: Stored, level: int) -> int:
    """Returns the computed memory of a key and its value, in bytes."""
    if type(stored) is bytes:
        return KEY_BYTES + len(key) + len(stored)
    if type(stored) is Expiring:
        return deadline_bytes(level, keys=1, key_bytes=len(key)) + size_of(key, stored.value, level)
    if isinstance(stored, (Packed, Encoded)):
        return KEY_BYTES + len(key) + PACKED_BYTES + len(stored.data)
    return (
        KEY_BYTES
        + len(key)
        + (stored.counted_bytes if isinstance(stored, Collection) else len(stored))
    )


class Ledger:
    """The computed memory of all databases, and the removed values that wait to be freed."""

    def __init__(self) -> None:
        self.level = 1
        """The feature level, which selects the representations and the formulas."""
        self.size = 0
        """The computed memory of all keys, in bytes."""
        self.unpacked_bytes = 0
        """How much the current write has added by unpacking members that already existed."""
        self.waiting_bytes = 0
        """The memory of removed values and databases. Not part of the replicated state."""
        self.removed: deque[tuple[Collection | Leftovers | WalkRemains, int]] = deque()
        """Large values that are being freed incrementally, each with its size."""

    def free_later(self, value: Collection | Leftovers | WalkRemains, size: int) -> None:
        self.removed.append((value, size))
        self.waiting_bytes += size

    def free(self, count: int) -> None:
        """Frees about `count` members of removed values."""
        removed = self.removed
        # Free more while the backlog is long. Otherwise commands could remove values faster than
        # they are freed.
        for _ in range(1 + max(0, min(len(removed) - _WAITING_VALUES, _WAITING_VALUES))):
            if removed and not removed[0][0].free(count):
                self.waiting_bytes -= removed.popleft()[1]
