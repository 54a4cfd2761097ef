"""The in-memory representations of stored values, and their computed memory.

*Computed memory* is an estimate of memory use that decides which writes are rejected at
`maxmemory`. All nodes must agree on it, so it depends only on the content, and level 5 fixes the
formulas. `python -m benchmarks.collection_memory` compares the estimates with real memory use.
"""

import gc
from collections import deque
from typing import Final, TypeAlias, final

import msgspec
from mypy_extensions import mypyc_attr

from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.values import Growing, Leftovers, Value
from quorate.moving import LONGEST_MOVED_BYTES, Mover

KEY_BYTES: Final = 120
"""The memory of a key that holds a string, without the bytes of key and string."""
DEADLINE_BYTES: Final = 120
_PACKED_BYTES: Final = 48
_COLLECTION_BYTES: Final = 500

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode

_WAITING_VALUES: Final = 64
_RECENT_HASHES: Final = 32


@final
@mypyc_attr(acyclic=True)
class Packed:
    """A small collection encoded as one immutable string, in a fraction of the usual memory.

    Each command gets its own unpacked collection, which the database packs again after a change.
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

    def __init__(self, value: "Kept", deadline_ms: int) -> None:
        self.value = value
        self.deadline_ms = deadline_ms


# There may be millions of these objects, so the garbage collector has to ignore them. `acyclic` has
# that effect only in compiled code; interpreted code gets structs with equal attributes instead.
for _sample in (Packed(Collection, b"", 0), Expiring(b"", 0)):
    if gc.is_tracked(_sample):
        _name = type(_sample).__name__
        globals()[_name] = msgspec.defstruct(_name, vars(_sample), frozen=True, gc=False)

Kept: TypeAlias = Value | Packed
Stored: TypeAlias = Kept | Expiring


def with_deadline(stored: Stored) -> tuple[Kept, int]:
    """Returns the value and its deadline, which is 0 if the value does not expire."""
    return (stored.value, stored.deadline_ms) if type(stored) is Expiring else (stored, 0)


def pack(value: Collection) -> Kept:
    """Returns a collection's stored form, and records the current size in that form."""
    if value.is_small:
        # Copy the result, because the encoder's output keeps its spare capacity.
        data = b"".join([_encode(value.packed()), b""])
        return Packed(type(value), data, value.content_bytes)
    value.counted_bytes = _COLLECTION_BYTES + value.size
    return value


def unpack(kept: Kept) -> Value:
    """Returns the value in the form that commands use."""
    if type(kept) is not Packed:
        return kept
    value = kept.kind()
    value.unpack(_decode(kept.data))
    value.content_bytes = kept.content_bytes
    return value


class RecentHashes:
    """Caches the fields of recently used packed hashes, since copying is faster than decoding.

    Job queues access the same hash in many commands. The key's hash selects the cache slot.
    `Packed` is immutable, so cache entries never become stale.
    """

    def __init__(self) -> None:
        self._packed: list[Packed | None] = [None] * _RECENT_HASHES
        self._fields: list[dict[bytes, bytes]] = [{}] * _RECENT_HASHES

    def add(self, key_hash: int, packed: Packed, value: Hash) -> None:
        slot, fields = key_hash % _RECENT_HASHES, value.members
        assert isinstance(fields, dict)
        self._packed[slot], self._fields[slot] = packed, fields.copy()

    def unpack(self, key_hash: int, packed: Packed) -> Hash:
        """Does what the function `unpack` does."""
        slot = key_hash % _RECENT_HASHES
        if self._packed[slot] is not packed:
            self._packed[slot], self._fields[slot] = packed, _decode(packed.data)
        value = Hash()
        value.members, value.content_bytes = self._fields[slot].copy(), packed.content_bytes
        return value


def moved(mover: Mover, stored: Stored) -> Stored:
    """Returns an equal value (`quorate.moving`). A collection that is not packed stays as it is."""
    if type(stored) is not Expiring:
        return _moved_value(mover, stored)
    value = _moved_value(mover, stored.value)
    if value is stored.value and mover.stays(stored):
        return stored
    copy = Expiring(value, mover.integer(stored.deadline_ms))
    mover.count(copy, _PACKED_BYTES)
    return copy


def _moved_value(mover: Mover, kept: Kept) -> Kept:
    if type(kept) is bytes:
        return mover.string(kept)
    if type(kept) is Packed:
        data = mover.string(kept.data)
        if data is kept.data and mover.stays(kept):
            return kept
        copy = Packed(kept.kind, data, mover.integer(kept.content_bytes))
        mover.count(copy, _PACKED_BYTES)
        return copy
    if type(kept) is Growing and len(kept) <= LONGEST_MOVED_BYTES and not mover.stays(kept):
        growing = Growing.copy_of(kept, kept.walks)
        mover.count(growing, _PACKED_BYTES)
        return growing
    return kept


# ---------------------------------------------------------------------- computed memory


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


class Ledger:
    """The computed memory of all databases, and the removed values that wait to be freed."""

    def __init__(self) -> None:
        self.size = 0
        """The computed memory of all keys, in bytes."""
        self.waiting_bytes = 0
        """The memory of removed values and databases. Not part of the replicated state."""
        self.removed: deque[tuple[Collection | Leftovers, int]] = deque()
        """Large values that are being freed incrementally, each with its size."""

    def free_later(self, value: Collection | Leftovers, size: int) -> None:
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
