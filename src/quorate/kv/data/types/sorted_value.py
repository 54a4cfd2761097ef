"""The sorted set type: members with scores, ordered by score and then by member bytes.

The order is stored as *entries*, each a score and a member concatenated into one string. A string
compares faster than a tuple, and the garbage collector ignores it. A packed set holds only its
entries, in order.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain
from typing import ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.packed import (
    SCORE_BYTES,
    SORTED_SET,
    Packed,
    Span,
    bisect,
    content_bytes_of,
    offset_of,
    pack,
    replaced,
    strings_between,
)
from quorate.kv.data.types.sorted_order import SortedEntries
from quorate.kv.parts import release, sorted_in_parts, string_parts

_Part = tuple[int, dict[bytes, float], bool]
_double: Final = struct.Struct(">d").pack
_read_double: Final = struct.Struct(">d").unpack_from
_SIGN: Final = 0x80
_INVERTED: Final = bytes(range(255, -1, -1))


def _sortable(score: float) -> bytes:
    """Returns bytes that sort as the scores do. 0 and -0 give equal bytes."""
    return _double(score).translate(_INVERTED) if score < 0 else _double(-abs(score))


def entries_of(scores: dict[bytes, float]) -> list[bytes]:
    """Returns the entries for these members, in order."""
    entries: list[bytes] = []
    for part in string_parts([*scores]):
        entries += [_sortable(scores[member]) + member for member in part]
    return _in_order(entries)


def entries_in(scores: Keyed[float]) -> list[bytes]:
    """Returns the entries for the members of a collection, in order."""
    entries: list[bytes] = []
    for piece in scores.pieces():
        entries += [_sortable(score) + member for member, score in piece.items()]
    return _in_order(entries)


def _in_order(entries: list[bytes]) -> list[bytes]:
    ordered = sorted_in_parts(entries, item_bytes=total_length(entries) // (len(entries) or 1))
    release(entries)
    return ordered


def member_of(entry: bytes) -> bytes:
    return entry[SCORE_BYTES:]


def score_of(entry: bytes) -> float:
    if entry[0] >= _SIGN:
        negated: float = _read_double(entry)[0]
        return -negated
    score: float = _read_double(entry[:SCORE_BYTES].translate(_INVERTED))[0]
    return score


class SortedSet(Keyed[float]):
    """Maps members to scores, which are never NaN or -0. A *rank* is a position, from 0."""

    type_name: ClassVar[str] = "zset"
    member_bytes: ClassVar[int] = 190
    tag: ClassVar[int] = 3

    def __init__(self, packed: Packed | None = None) -> None:
        super().__init__(packed)
        # A small set is sorted only if the command needs that.
        self._order: SortedEntries | None = None

    def _sorted(self) -> SortedEntries:
        if self._order is None:
            self._order = SortedEntries(entries_in(self))
        return self._order

    def load(self, entries: list[bytes]) -> None:
        """Fills a new set with the entries of distinct members, faster than `set` does."""
        assert not len(self)
        for part in string_parts(entries):
            for entry in part:
                super().set(member_of(entry), score_of(entry))
        self._order = SortedEntries(entries)

    def names(self) -> list[bytes]:
        """Returns all members; by rank if they are not hashed, as Redis scans a small set."""
        names = super().names()
        is_ordered = self.is_hashed or self.packed is not None
        return names if is_ordered else sorted(sorted(names), key=self.score)

    def score(self, member: bytes) -> float:
        """Returns the score of an existing member."""
        score = self.get(member)
        assert score is not None
        return score

    def set(self, member: bytes, value: object) -> float | None:
        assert isinstance(value, float)  # mypyc cannot override a generic argument with a float
        # If the base class creates the order, the order already includes this change.
        order, old = self._order, super().set(member, value or 0.0)
        if order is None:
            if not self.is_small:
                self._sorted()
        elif old != value:
            if old is not None:
                order.remove(_sortable(old) + member)
            order.add(_sortable(value) + member)
        return old

    def pop(self, member: bytes) -> float | None:
        old = super().pop(member)
        if old is not None and self._order is not None:
            self._order.remove(_sortable(old) + member)
        return old

    def _count_less(self, entry: bytes) -> int:
        return self._sorted().rank(entry) if self.packed is None else bisect(self.packed, entry)[0]

    def _at(self, rank: int) -> bytes:
        return self.entries(rank, rank + 1)[0]

    def rank(self, score: float, member: bytes = b"") -> int:
        """Returns how many members come before this score and member, which need not exist."""
        return self._count_less(_sortable(score) + member)

    def rank_after(self, score: float) -> int:
        """Returns how many members have at most this score."""
        following = (int.from_bytes(_sortable(score)) + 1).to_bytes(SCORE_BYTES)
        return self._count_less(following)

    def rank_by_bytes(self, member: bytes) -> int:
        """Returns how many members are less than these bytes, if the members ascend by rank."""
        if not len(self):
            return 0
        score = score_of(self._at(0))
        if score == score_of(self._at(len(self) - 1)):
            return self.rank(score, member)
        end = SCORE_BYTES + len(member)  # later bytes cannot affect the result, and may be many
        return bisect_left(
            range(len(self)), member, key=lambda rank: self._at(rank)[SCORE_BYTES:end]
        )

    def entries(self, start: int, stop: int) -> list[bytes]:
        """Returns the entries from rank `start` up to `stop`, as far as they exist."""
        if self.packed is None:
            return self._sorted().between(start, stop)
        stop = min(stop, len(self))
        return strings_between(self.packed, start, stop) if start < stop else []

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the members from one rank up to another, exclusive."""
        return [member_of(entry) for entry in self.entries(start, stop)]

    def remove_entries(self, start: int, entries: list[bytes]) -> None:
        """Removes the entries that `entries` returned for rank `start`. Faster than `pop`."""
        if (packed := self.packed) is not None:
            packed = replaced(packed, start, start + len(entries), offset_of(packed, start), [])
            self.packed, self.content_bytes, self._sought = packed, content_bytes_of(packed), None
            return
        order = self._sorted()
        for part in string_parts(entries):
            for entry in part:
                super().pop(member_of(entry))
        order.remove_range(start, start + len(entries))

    def release(self) -> None:
        if self._order is not None:
            self._order.remove_range(0, len(self._order))
        super().release()

    # ------------------------------------------------------------------ packed members

    def _pack_all(self) -> Packed:
        return pack(SORTED_SET, self.entries(0, len(self)))

    def _read_value(self, packed: Packed, _member: bytes, /) -> object:
        return score_of(packed.data[self._offset : self._offset + SCORE_BYTES])

    def _with_member(self, packed: Packed, member: bytes, value: object, /) -> Packed:
        assert isinstance(value, float)
        packed, entry = self._without_found(packed), _sortable(value) + member
        rank, offset = bisect(packed, entry)
        return replaced(packed, rank, rank, offset, [entry])

    def _place(self, packed: Packed, spans: list[Span], added: list[bytes]) -> list[Span]:
        added += [span.strings.pop() for span in spans if span.strings]  # a new score moves them
        number = 0
        for entry in sorted(added):
            rank, offset = bisect(packed, entry)
            while number < len(spans) and spans[number].stop <= rank:
                number += 1
            spans.insert(number, Span(rank, rank, offset, offset))
            spans[number].strings = [entry]
        return spans

    def _encode(self, member: bytes, value: object, /) -> list[bytes]:
        assert isinstance(value, float)
        return [_sortable(value) + member]

    def _decode(self, strings: list[bytes]) -> dict[bytes, float]:
        return {member_of(entry): score_of(entry) for entry in strings}

    def make_permanent(self) -> None:
        super().make_permanent()
        if not self.is_hashed:  # the order must not depend on when the members were unpacked
            self._members = {member: self.score(member) for member in self.names()}
        self._sorted()

    # ------------------------------------------------------------------ for its database

    def size_for(self, count: int, content_bytes: int) -> int:
        return 2 * content_bytes + self.member_bytes * count  # `_order` copies each member

    def copy(self) -> SortedSet:
        copy = SortedSet()
        self._fill(copy)
        copy._order = None if self._order is None else self._order.copy()
        return copy

    def undo(self) -> None:
        super().undo()
        if not self.is_hashed:
            self._order = None

    def restore(self, part: object) -> None:
        _, members, is_hashed = msgspec.convert(part, _Part)
        self._restore(members, is_hashed=is_hashed)

    def move(self, mover: Mover) -> Iterator[None]:
        members = self._move_members(mover, mover.score)
        return members if self._order is None else chain(members, self._order.move(mover))

    def free(self, count: int) -> bool:
        order = self._order
        if order is None or not len(order):
            return super().free(count)
        order.remove_range(max(0, len(order) - count), len(order))
        return True
