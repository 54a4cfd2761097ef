"""The value types, helpers for long strings, and the per-database change record for `WATCH`.

Long strings are built in parts, without a second copy. Between the parts are *pause points*, where
a long command can pause so that the node stays responsive.
"""

from collections.abc import Iterable, Sized
from io import BytesIO
from typing import Final, final

import msgspec

from quorate.kv.data.hashed_dict import LAST_TAKEN
from quorate.kv.data.types.collection import Collection
from quorate.kv.errors import RefusedError
from quorate.slices import pause_point

_PART_BYTES = 2 * 1024 * 1024
_UNNOTICED_BYTES = 16 * 1024

_COPIED_AT_ONCE: Final = 1024 * 1024
_REMAINS_FACTOR: Final = 8
"""Saved values need no accounting, so they are freed this many times faster than keys."""
CHANGE_SHIFT: Final = 20
"""Keeps 12 bits of a hash, so few changing keys share a slot with a watched key."""
SHARED_SLOTS: Final = 4096
OWN_SLOTS: Final = 4096
"""`LastChanges` has room for at least this many single-key slots."""


@final
class Growing(bytearray):
    """A string that grows in place, so that `APPEND` does not copy the whole value every time."""

    __slots__ = ("walks",)

    def __init__(self, walks: int) -> None:
        super().__init__()
        self.walks = walks
        """The database's snapshot count at creation. A later snapshot may be using the string."""

    @classmethod
    def copy_of(cls, content: bytes | bytearray | memoryview, walks: int) -> Growing:
        """Copies a string. It has its own pause points, because this work is not counted."""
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
    """Returns at least `length` / 6. A `bytearray` grown by less over-allocates by an eighth."""
    return -(-length // min(6, -(-length // _PART_BYTES)))


class Leftovers(list[tuple[bytes, object]]):
    """The last keys in a mass expiry, with their values.

    They are freed a few at a time, for the reason given in `HashedDict.take`.
    """

    def free(self, _count: int) -> bool:
        """Frees a few keys. Returns whether more remain."""
        del self[-LAST_TAKEN:]
        return bool(self)


class WalkRemains(list[Sized]):
    """The groups of old values that an abandoned walk had saved."""

    def free(self, count: int) -> bool:
        """Frees some groups. Returns whether more remain."""
        count *= _REMAINS_FACTOR
        while self and count > 0:
            count -= 1 + len(self.pop())
        return bool(self)


String = bytes | Growing
type Value = String | Collection


def type_of(value: Value) -> str:
    """Returns the type, as Redis names it."""
    return "string" if isinstance(value, String) else value.type_name


def copy_of(value: Value) -> Value:
    """Returns an independent copy of a value, with memory of its own.

    If the two shared memory, a node would need more memory after a restart than before.
    """
    return copy_string(value) if isinstance(value, String) else value.copy()


def encodable(value: String) -> bytes | memoryview:
    """Returns a string in a form that msgspec can encode, without copying it.

    The string cannot grow until the result is dropped.
    """
    return memoryview(value) if isinstance(value, Growing) else value


def wrong_type() -> RefusedError:
    """Returns the error for a command used on the wrong type of value."""
    text = "Operation against a key holding the wrong kind of value"
    return RefusedError(text, code="WRONGTYPE")


def joined(parts: Iterable[bytes | memoryview], length: int) -> bytes:
    """Joins the parts into one string, zero-padded to `length`."""
    string = BytesIO(bytes(length))  # BytesIO writes into this string and returns it uncopied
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
    """Returns a string as immutable bytes, copying it only if it is mutable."""
    return value if isinstance(value, bytes) else copy_string(value)


class LastChanges(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The log indices at which a database's keys last changed."""

    of_all: int = 0
    """The entry that replaced all keys, or 0."""
    of_some: dict[int, int] = msgspec.field(default_factory=dict)
    """The index of the last entry that changed a key, by *slot*.

    Keys whose hashes have the same leading bits share a slot. A key may also have its own slot,
    numbered by its hash plus `SHARED_SLOTS`. Each of the two slots gives an upper bound on the
    key's last change.
    """

    def copy(self) -> LastChanges:
        return LastChanges(self.of_all, self.of_some.copy())
