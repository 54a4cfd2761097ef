"""What a key can hold, how long strings are copied, and when keys last changed.

A long string is made in parts, with pause points between them and without a second copy.
"""

from collections.abc import Iterable
from io import BytesIO
from typing import Final, TypeAlias, final

import msgspec

from quorate.kv.data.hashed_dict import LAST_TAKEN
from quorate.kv.data.types.collection import Collection
from quorate.kv.errors import RefusedError
from quorate.slices import pause_point

_PART_BYTES = 2 * 1024 * 1024
_UNNOTICED_BYTES = 16 * 1024

_COPIED_AT_ONCE: Final = 1024 * 1024
CHANGE_SHIFT: Final = 20
"""Leaves 12 bits of a hash: few keys that change share a slot with a watched key."""
SHARED_SLOTS: Final = 4096
OWN_SLOTS: Final = 4096
"""`LastChanges` has room for at least this many slots of single keys."""


@final
class Growing(bytearray):
    """A string that was appended to. It grows in place: else each `APPEND` would copy the whole."""

    __slots__ = ("walks",)

    def __init__(self, walks: int) -> None:
        super().__init__()
        self.walks = walks
        """The number of snapshots when this object was made; an older one may be in use."""

    @classmethod
    def copy_of(cls, content: bytes | bytearray | memoryview, walks: int) -> "Growing":
        """Returns a copy of a string. It pauses itself, because this work is not counted."""
        copy = cls(walks)
        if len(content) <= _UNNOTICED_BYTES:
            copy += content
            return copy
        part = _part_bytes(len(content))
        with memoryview(content) as view:
            for start in range(0, len(content), part):
                copy += view[start : start + part]
                pause_point()
        return copy

    def pad(self, length: int) -> None:
        """Adds zeros up to this length. It may pause."""
        missing = length - len(self)
        if missing <= _PART_BYTES:
            self.extend(bytes(missing))
            return
        zeros = memoryview(bytes(_part_bytes(missing)))
        while len(self) < length:
            self.extend(zeros[: length - len(self)])
            pause_point()


def _part_bytes(length: int) -> int:
    """Returns a sixth or more: a `bytearray` that grows by less reserves an eighth more."""
    return -(-length // min(6, -(-length // _PART_BYTES)))


class Leftovers(list[tuple[bytes, bytes, object]]):
    """The last of many keys that have expired: deadlines, keys and values.

    They are freed a few at a time, for the reason that `HashedDict.take` gives.
    """

    def free(self, _count: int) -> bool:
        """Frees some of them. Returns whether there are more."""
        del self[-LAST_TAKEN:]
        return bool(self)


String: TypeAlias = bytes | Growing
Value: TypeAlias = String | Collection


def type_of(value: Value) -> str:
    """Returns the type, as Redis names it."""
    return "string" if isinstance(value, String) else value.type_name


def copy_of(value: Value) -> Value:
    """Returns an independent copy of a value, with memory of its own.

    If the two shared memory, a node would need more memory after a restart than before.
    """
    return copy_string(value) if isinstance(value, String) else value.copy()


def encodable(value: String) -> bytes | memoryview:
    """Returns a string as msgspec can encode it, without a copy.

    It cannot grow before the result is dropped.
    """
    return memoryview(value) if isinstance(value, Growing) else value


def wrong_type() -> RefusedError:
    """Returns the error of a command for another type of value."""
    text = "Operation against a key holding the wrong kind of value"
    return RefusedError(text, code="WRONGTYPE")


def joined(parts: Iterable[bytes | memoryview], length: int) -> bytes:
    """Returns the parts as one string, filled up with zeros to this length."""
    string = BytesIO(bytes(length))  # it writes into this string, and returns it in the end
    for part in parts:
        string.write(part)
        pause_point()
    return string.getvalue()


def copy_string(value: bytes | bytearray, start: int = 0, stop: int | None = None) -> bytes:
    """Returns `value[start:stop]` in memory of its own."""
    view = memoryview(value)[start:stop]
    if len(view) <= _COPIED_AT_ONCE:
        return bytes(view)
    starts = range(0, len(view), _COPIED_AT_ONCE)
    return joined([view[at : at + _COPIED_AT_ONCE] for at in starts], len(view))


def frozen(value: bytes | bytearray) -> bytes:
    """Returns a string as bytes; a copy only if it can change."""
    return value if isinstance(value, bytes) else copy_string(value)


class LastChanges(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """When the keys of a database changed last: the indices of entries."""

    of_all: int = 0
    """The entry that replaced all keys, or 0."""
    of_some: dict[int, int] = msgspec.field(default_factory=dict)
    """The last entry that changed a key, by *slot*.

    Keys with the same first bits of their hashes share a slot. A key may also have its own, whose
    number is its hash plus `SHARED_SLOTS`. The key has changed after neither of the two indices.
    """

    def copy(self) -> "LastChanges":
        return LastChanges(self.of_all, self.of_some.copy())
