"""The set type."""

from collections.abc import Iterator
from typing import ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.packed import SET, Packed, pack, replaced
from quorate.protocol.integers import is_integer

_Part = tuple[int, dict[bytes, bool], bool]
_MAX_SORTED: Final = 512


def in_reply_order(members: list[bytes]) -> list[bytes]:
    """Sorts a small list of integers, as Redis returns it. Leaves other lists as they are."""
    if len(members) <= _MAX_SORTED and all(is_integer(member) for member in members):
        return sorted(members, key=int)
    return members


class Set(Keyed[bool]):
    """A set, stored as a mapping from each member to True."""

    type_name: ClassVar[str] = "set"
    member_bytes: ClassVar[int] = 98
    tag: ClassVar[int] = 2

    def add(self, member: bytes) -> None:
        """Adds a member, which may already exist."""
        self.set(member, value=True)

    def names(self) -> list[bytes]:
        return in_reply_order(super().names())

    def _pack_all(self) -> Packed:
        return pack(SET, super().names())

    def _read_value(self, _packed: Packed, _member: bytes, /) -> object:
        return True

    def _with_member(self, packed: Packed, member: bytes, _value: object, /) -> Packed:
        if self._position >= 0:
            return packed
        return replaced(packed, len(self), len(self), self._offset, [member])

    def _encode(self, member: bytes, _value: object, /) -> list[bytes]:
        return [member]

    def _decode(self, strings: list[bytes]) -> dict[bytes, bool]:
        return dict.fromkeys(strings, True)

    def copy(self) -> Set:
        copy = Set()
        self._fill(copy)
        return copy

    def restore(self, part: object) -> None:
        _, members, is_hashed = msgspec.convert(part, _Part)
        self._restore(members, is_hashed=is_hashed)

    def move(self, mover: Mover) -> Iterator[None]:
        return self._move_members(mover, bool)
