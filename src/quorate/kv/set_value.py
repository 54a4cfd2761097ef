"""A set."""

from typing import ClassVar

import msgspec

from quorate.kv.keyed import Keyed

_Part = tuple[int, dict[bytes, bool], bool]


class Set(Keyed[bool]):
    """Each member has the value True."""

    type_name: ClassVar[str] = "set"
    member_bytes: ClassVar[int] = 80
    tag: ClassVar[int] = 2

    def copy(self) -> "Set":
        copy = Set()
        self._fill(copy)
        return copy

    def restore(self, part: object) -> None:
        _, members, is_hashed = msgspec.convert(part, _Part)
        self._restore(members, is_hashed=is_hashed)
