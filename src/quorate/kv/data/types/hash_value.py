"""The hash type, which maps fields to values. Fields may expire.

A field is invisible to every command from the first entry at or after its deadline. It stays in the
`Hash` object until the database frees it, so commands use the methods that take the current time.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Any, ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import ENCODED_MEMBER_BYTES, MAX_ENCODED_MEMBERS, Parts
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.packed import (
    HASH,
    MAX_PACKED_MEMBERS,
    Packed,
    length_at,
    overwritten,
    pack,
    replaced,
    strings_of,
)
from quorate.kv.data.types.sorted_value import SortedSet, score_of

_Fields = dict[bytes, bytes]
_HashedFields = tuple[_Fields]
_DELAY_TAG: Final = -4
_DEADLINES_STEPS: Final = 30
"""The work charged for repositioning the hash in the database's index of field deadlines."""


class Hash(Keyed[bytes]):
    """A hash with optional field deadlines.

    Its snapshot parts use the level 2 format: a map, or an array that contains one map. The parts
    for the deadlines come after them, or else `[tag, writes]` if packing is delayed (level 10).
    """

    type_name: ClassVar[str] = "hash"
    member_bytes: ClassVar[int] = 145

    def __init__(self, packed: Packed | None = None) -> None:
        super().__init__(packed)
        self.deadlines: SortedSet | None = None
        """The deadlines in milliseconds, by field; None if no field expires. Read-only."""
        self._old_deadlines: SortedSet | None = None
        self._packing_delay = self._old_packing_delay = 0  # in writes

    def pop(self, member: bytes) -> bytes | None:
        self.set_deadline(member, None)
        return super().pop(member)

    def deadline(self, field: bytes) -> int | None:
        """Returns when a field expires, in milliseconds; None if it does not."""
        deadline_ms = None if self.deadlines is None else self.deadlines.get(field)
        return None if deadline_ms is None else int(deadline_ms)

    def set_deadline(self, field: bytes, deadline_ms: int | None) -> None:
        """Sets when an existing field expires, from 1 to 2**53; None for never."""
        deadlines = self.deadlines
        if deadline_ms is not None:
            if deadlines is None:
                self._unpack()
                deadlines = self.deadlines = SortedSet()
            deadlines.set(field, float(deadline_ms))
        elif deadlines is not None and deadlines.pop(field) is not None and not len(deadlines):
            self.deadlines = None
        if deadlines is not None:
            self.kept_bytes += deadlines.kept_bytes
            deadlines.kept_bytes = 0

    def value_at(self, field: bytes, now_ms: int, /) -> bytes | None:
        deadline_ms = self.deadline(field)
        return self.get(field) if deadline_ms is None or deadline_ms > now_ms else None

    def expired_at(self, now_ms: int, /) -> int:
        return 0 if self.deadlines is None else self.deadlines.rank_after(float(now_ms))

    # ------------------------------------------------------------------ packed members

    def pairs(self) -> list[bytes]:
        """Returns each field followed by its value, in order. The hash must be small."""
        if self.packed is not None:
            return strings_of(self.packed)
        strings: list[bytes] = []
        members = self.members
        if isinstance(members, dict):  # needs no lookups
            for field, value in members.items():
                strings.append(field)
                strings.append(value)
            return strings
        for field in self.names():
            strings.append(field)
            strings.append(self.get(field) or b"")
        return strings

    def _pack_all(self) -> Packed:
        return pack(HASH, self.pairs())

    def _read_value(self, packed: Packed, member: bytes, /) -> bytes:
        start = self._offset + len(member)
        stop: int = start + length_at(packed, 2 * self._position + 1)
        return packed.data[start:stop]

    def _with_member(self, packed: Packed, member: bytes, value: object, /) -> Packed:
        assert isinstance(value, bytes)
        position, offset = self._position, self._offset
        if position < 0:
            return replaced(packed, len(self), len(self), offset, [member, value])
        if length_at(packed, 2 * position + 1) == len(value):
            return overwritten(packed, offset + len(member), value)
        return replaced(packed, position, position + 1, offset, [member, value])

    def _encode(self, member: bytes, value: object, /) -> list[bytes]:
        assert isinstance(value, bytes)
        return [member, value]

    def _decode(self, strings: list[bytes]) -> dict[bytes, bytes]:
        return {strings[at]: strings[at + 1] for at in range(0, len(strings), 2)}

    # ------------------------------------------------------------------ for its database

    @property
    def next_deadline_ms(self) -> int:
        """When its first field expires; 0 if none does."""
        deadlines = self.deadlines
        return int(score_of(deadlines.entries(0, 1)[0])) if deadlines is not None else 0

    def free_expired(self, now_ms: int, count: int) -> int:
        """Removes up to `count` fields that have expired; returns how many."""
        deadlines = self.deadlines
        assert deadlines is not None
        fields = deadlines.between(0, min(count, self.expired_at(now_ms)))
        for field in fields:
            self.pop(field)
        return len(fields)

    @property
    def size(self) -> int:
        of_deadlines = 0 if self.deadlines is None else self.deadlines.size
        return self.size_for(len(self), self.content_bytes) + of_deadlines

    def use_steps(self) -> int:
        return super().use_steps() + (0 if self.deadlines is None else _DEADLINES_STEPS)

    def count_write(self) -> None:
        """Delays packing by one write per field, if a command has removed the last deadline.

        `HSET` removes a field's deadline, and applications then set it again. The delay spreads the
        cost of a conversion over enough writes. A hash with few fields is cheap to convert.
        """
        if not (self.counted_deadline_ms or self._packing_delay):
            return
        if self.deadlines is not None or len(self) <= MAX_ENCODED_MEMBERS:
            self._packing_delay = 0
        elif self.counted_deadline_ms:
            self._packing_delay = min(len(self), MAX_PACKED_MEMBERS)
        else:
            self._packing_delay -= 1

    @property
    def can_be_packed(self) -> bool:
        return self.deadlines is None and not self._packing_delay

    def _part(self, members: object, *, is_hashed: bool) -> object:
        return (members,) if is_hashed else members

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._members = part

    def copy(self) -> Hash:
        copy = Hash()
        self._fill(copy)
        copy.deadlines = None if self.deadlines is None else self.deadlines.copy()
        copy._packing_delay = self._packing_delay
        return copy

    def begin_recording(self) -> None:
        super().begin_recording()
        self._old_deadlines, self._old_packing_delay = self.deadlines, self._packing_delay
        if self.deadlines is not None:
            self.deadlines.begin_recording()

    def undo(self) -> None:
        super().undo()
        if self.deadlines is not None and self.deadlines is not self._old_deadlines:
            self.deadlines.release()
        self.deadlines, self._packing_delay = self._old_deadlines, self._old_packing_delay
        if self.deadlines is not None:
            self.deadlines.undo()

    def end_recording(self) -> None:
        super().end_recording()
        if self._old_deadlines is not None:
            self._old_deadlines.end_recording()
        self._old_deadlines = None

    def walk(self) -> Parts:
        fields = super().walk()
        if self._packing_delay:
            return chain(fields, [((_DELAY_TAG, self._packing_delay), ENCODED_MEMBER_BYTES)])
        return fields if self.deadlines is None else chain(fields, self.deadlines.walk())

    def restore(self, part: object) -> None:
        if not isinstance(part, list):
            self._restore(msgspec.convert(part, _Fields), is_hashed=False)
        elif len(part) == 1:
            self._restore(msgspec.convert(part, _HashedFields)[0], is_hashed=True)
        elif len(part) == 2 and part[0] == _DELAY_TAG:
            self._packing_delay = msgspec.convert(part[1], int)
        else:
            deadlines = SortedSet() if self.deadlines is None else self.deadlines
            deadlines.restore(part)
            self.deadlines = deadlines if len(deadlines) else None

    def digest_head(self) -> tuple[object, ...]:
        return len(self), not self.is_hashed

    def digest_items(self) -> Iterator[object]:
        fields = super().digest_items()
        if self._packing_delay:
            return chain(fields, [self._packing_delay])
        return fields if self.deadlines is None else chain(fields, self.deadlines.digest_items())

    def move(self, mover: Mover) -> Iterator[None]:
        fields = self._move_members(mover, mover.string)
        return fields if self.deadlines is None else chain(fields, self.deadlines.move(mover))

    def free(self, count: int) -> bool:
        if self.deadlines is not None and self.deadlines.free(count):
            return True
        return super().free(count)
