"""The hash type, which maps fields to values. Fields may expire.

A field is invisible to every command from the first entry at or after its deadline. It stays in the
`Hash` object until the database frees it, so commands use the methods that take the current time.

An unpacked hash keeps its deadlines in a sorted set, and a packed one in an array.
"""

from array import array
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import ENCODED_MEMBER_BYTES, MAX_ENCODED_MEMBERS, Parts
from quorate.kv.data.types.keyed import MAX_LISTED, Keyed
from quorate.kv.data.types.packed import (
    EXPIRING_HASH,
    HASH,
    MAX_PACKED_MEMBERS,
    NO_DEADLINE,
    Packed,
    first_deadline_ms,
    fits,
    fits_again,
    length_at,
    overwritten,
    pack,
    replaced,
    split_deadlines,
    strings_of,
    with_deadlines,
)
from quorate.kv.data.types.sorted_value import SortedSet, score_of
from quorate.protocol.levels import Since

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
        self._times: array[int] | None = None  # the deadlines by position, while it is packed
        self._least_time_ms = NO_DEADLINE  # no deadline in `_times` is earlier
        if packed is not None and packed.layout is EXPIRING_HASH:
            self._least_time_ms = first_deadline_ms(packed)
            packed, self._times = split_deadlines(packed)
        super().__init__(packed)
        self._deadlines: SortedSet | None = None
        self._old_deadlines: SortedSet | None = None
        self._packing_delay = self._old_packing_delay = 0  # in writes

    @property
    def has_deadlines(self) -> bool:
        return self._deadlines is not None or self._times is not None

    @property
    def deadlines(self) -> SortedSet | None:
        """The deadlines in milliseconds, unpacked if necessary; None if no field expires."""
        if self._times is not None:
            self._unpack()
        return self._deadlines

    def pop(self, member: bytes) -> bytes | None:
        self.set_deadline(member, None)
        return super().pop(member)

    def deadline(self, field: bytes) -> int | None:
        """Returns when a field expires, in milliseconds; None if it does not."""
        if (times := self._times) is not None and self._search(field) is not None:
            time_ms = NO_DEADLINE if self._position < 0 else times[self._position]
            return None if time_ms == NO_DEADLINE else time_ms
        deadline_ms = None if self._deadlines is None else self._deadlines.get(field)
        return None if deadline_ms is None else int(deadline_ms)

    def set_deadline(self, field: bytes, deadline_ms: int | None) -> None:
        """Sets when an existing field expires, from 1 to 2**53; None for never."""
        if self._times is None and deadline_ms is not None and self._packs_deadlines:
            self._times = array("Q", [NO_DEADLINE]) * len(self)
        if (times := self._times) is not None and self._search(field) is not None:
            if self._position >= 0:
                times[self._position] = time_ms = deadline_ms or NO_DEADLINE
                self._least_time_ms = min(self._least_time_ms, time_ms)
            return
        deadlines = self._deadlines
        if deadline_ms is not None:
            if deadlines is None:
                self._unpack()
                deadlines = self._deadlines = SortedSet()
            deadlines.set(field, float(deadline_ms))
        elif deadlines is not None and deadlines.pop(field) is not None and not len(deadlines):
            self._deadlines = None
        if deadlines is not None:
            self.kept_bytes += deadlines.kept_bytes
            deadlines.kept_bytes = 0

    def value_at(self, field: bytes, now_ms: int, /) -> bytes | None:
        deadline_ms = self.deadline(field)
        return self.get(field) if deadline_ms is None or deadline_ms > now_ms else None

    def expired_at(self, now_ms: int, /) -> int:
        if (times := self._times) is not None:
            return 0 if now_ms < self._least_time_ms else sum(each <= now_ms for each in times)
        return 0 if self._deadlines is None else self._deadlines.rank_after(float(now_ms))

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

    @property
    def _packs_deadlines(self) -> bool:
        """Whether the hash is packed, and stays so if a field gets a deadline."""
        return self.packed is not None and self.level >= Since.PACKED_DEADLINES

    def select(self, names: Sequence[bytes], step: int = 1) -> None:
        if self._times is None:  # a selection would change the positions
            super().select(names, step)
        elif len(names) > MAX_LISTED * step:  # each search would copy the value again
            self._unpack()

    def pack(self) -> Packed:
        fields, times = super().pack(), self._times
        if self._deadlines is not None:
            times = array("Q", [self.deadline(field) or NO_DEADLINE for field in self.names()])
        return fields if times is None else with_deadlines(fields, times)

    def _unpack(self) -> None:
        super()._unpack()
        times, self._times = self._times, None
        if times is not None:
            for field, time_ms in zip(self.names(), times, strict=True):
                if time_ms != NO_DEADLINE:
                    self.set_deadline(field, time_ms)

    def _without_found(self, packed: Packed) -> Packed:
        if self._times is not None and self._position >= 0:
            del self._times[self._position]
        return super()._without_found(packed)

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
            if self._times is not None:
                self._times.append(NO_DEADLINE)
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
        if (times := self._times) is not None:
            due = [(each, self.member_at(at)) for at, each in enumerate(times) if each <= now_ms]
            fields = [field for _, field in sorted(due)][:count]
        else:
            assert self._deadlines is not None
            fields = self._deadlines.between(0, min(count, self.expired_at(now_ms)))
        for field in fields:
            self.pop(field)
        return len(fields)

    @property
    def size(self) -> int:
        deadlines = self.deadlines
        of_deadlines = 0 if deadlines is None else deadlines.size
        return self.size_for(len(self), self.content_bytes) + of_deadlines

    def use_steps(self) -> int:
        return super().use_steps() + (_DEADLINES_STEPS if self.has_deadlines else 0)

    def count_write(self) -> None:
        """Delays packing by one write per field, if a command has removed the last deadline.

        `HSET` removes a field's deadline, and applications then set it again. The delay spreads the
        cost of a conversion over enough writes. A hash with few fields is cheap to convert.
        Since level 11 the delay has no effect.
        """
        if not (self.counted_deadline_ms or self._packing_delay):
            return
        if self._deadlines is not None or len(self) <= MAX_ENCODED_MEMBERS:
            self._packing_delay = 0
        elif self.counted_deadline_ms:
            self._packing_delay = min(len(self), MAX_PACKED_MEMBERS)
        else:
            self._packing_delay -= 1

    @property
    def can_be_packed(self) -> bool:
        return not (self.has_deadlines or self._packing_delay)

    def should_be_packed(self, level: int) -> bool:
        if level < Since.PACKED_DEADLINES or self.packed is not None:
            return super().should_be_packed(level)
        if self.counted_bytes:
            return fits_again(len(self), self.content_bytes)
        return fits(len(self), self.content_bytes)

    def _part(self, members: object, *, is_hashed: bool) -> object:
        return (members,) if is_hashed else members

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._members = part

    def copy(self) -> Hash:
        copy = Hash()
        self._fill(copy)
        copy._deadlines = None if self._deadlines is None else self._deadlines.copy()
        copy._times = None if self._times is None else self._times[:]
        copy._least_time_ms = self._least_time_ms
        copy._packing_delay = self._packing_delay
        return copy

    def begin_recording(self) -> None:
        super().begin_recording()
        self._old_deadlines, self._old_packing_delay = self._deadlines, self._packing_delay
        if self._deadlines is not None:
            self._deadlines.begin_recording()

    def undo(self) -> None:
        super().undo()
        if self._deadlines is not None and self._deadlines is not self._old_deadlines:
            self._deadlines.release()
        self._deadlines, self._packing_delay = self._old_deadlines, self._old_packing_delay
        if self._deadlines is not None:
            self._deadlines.undo()

    def end_recording(self) -> None:
        super().end_recording()
        if self._old_deadlines is not None:
            self._old_deadlines.end_recording()
        self._old_deadlines = None

    def walk(self) -> Parts:
        fields = super().walk()
        if self._packing_delay:
            return chain(fields, [((_DELAY_TAG, self._packing_delay), ENCODED_MEMBER_BYTES)])
        return fields if self._deadlines is None else chain(fields, self._deadlines.walk())

    def restore(self, part: object) -> None:
        if not isinstance(part, list):
            self._restore(msgspec.convert(part, _Fields), is_hashed=False)
        elif len(part) == 1:
            self._restore(msgspec.convert(part, _HashedFields)[0], is_hashed=True)
        elif len(part) == 2 and part[0] == _DELAY_TAG:
            self._packing_delay = msgspec.convert(part[1], int)
        else:
            deadlines = SortedSet() if self._deadlines is None else self._deadlines
            deadlines.restore(part)
            self._deadlines = deadlines if len(deadlines) else None

    def digest_head(self) -> tuple[object, ...]:
        return len(self), not self.is_hashed

    def digest_items(self) -> Iterator[object]:
        fields = super().digest_items()
        if self._packing_delay:
            return chain(fields, [self._packing_delay])
        return fields if self._deadlines is None else chain(fields, self._deadlines.digest_items())

    def move(self, mover: Mover) -> Iterator[None]:
        fields = self._move_members(mover, mover.string)
        return fields if self._deadlines is None else chain(fields, self._deadlines.move(mover))

    def free(self, count: int) -> bool:
        if self._deadlines is not None and self._deadlines.free(count):
            return True
        return super().free(count)
