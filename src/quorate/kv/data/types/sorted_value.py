"""The sorted set type: members with scores, ordered by score and then by member bytes.

The order is stored as *entries*, each a score and a member concatenated into one string. A string
compares faster than a tuple, and the garbage collector ignores it.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain
from typing import ClassVar, Final

import msgspec

from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.sorted_order import SortedEntries
from quorate.kv.parts import release, sorted_in_parts, string_parts
from quorate.moving import Mover

SCORE_BYTES: Final = 8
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

    def __init__(self) -> None:
        super().__init__()
        # A small set is unpacked for each command, and sorted only if the command needs that.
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
        return names if self.is_hashed else sorted(sorted(names), key=self.score)

    def score(self, member: bytes) -> float:
        """Returns the score of an existing member."""
        score = self.get(member)
        assert score is not None
        return score

    def set(self, member: bytes, value: object) -> float | None:
        assert isinstance(value, float)  # mypyc cannot override a generic argument with a float
        old, order = super().set(member, value or 0.0), self._order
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

    def rank(self, score: float, member: bytes = b"") -> int:
        """Returns how many members come before this score and member, which need not exist."""
        return self._sorted().rank(_sortable(score) + member)

    def rank_after(self, score: float) -> int:
        """Returns how many members have at most this score."""
        following = (int.from_bytes(_sortable(score)) + 1).to_bytes(SCORE_BYTES)
        return self._sorted().rank(following)

    def rank_by_bytes(self, member: bytes) -> int:
        """Returns how many members are less than these bytes, if the members ascend by rank."""
        order = self._sorted()
        if not len(order):
            return 0
        score = score_of(order.at(0))
        if score == score_of(order.at(len(order) - 1)):
            return self.rank(score, member)
        end = SCORE_BYTES + len(member)  # later bytes cannot affect the result, and may be many
        return bisect_left(
            range(len(order)), member, key=lambda rank: order.at(rank)[SCORE_BYTES:end]
        )

    def entries(self, start: int, stop: int) -> list[bytes]:
        """Returns the entries from rank `start` up to `stop`, without copying their bytes."""
        return self._sorted().between(start, stop)

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the members from one rank up to another, exclusive."""
        return [member_of(entry) for entry in self.entries(start, stop)]

    def remove_entries(self, start: int, entries: list[bytes]) -> None:
        """Removes the entries that `entries` returned for rank `start`. Faster than `pop`."""
        order = self._sorted()
        for part in string_parts(entries):
            for entry in part:
                super().pop(member_of(entry))
        order.remove_range(start, start + len(entries))

    def release(self) -> None:
        if self._order is not None:
            self._order.remove_range(0, len(self._order))
        super().release()

    # ------------------------------------------------------------------ for its database

    def size_for(self, count: int, content_bytes: int) -> int:
        return 2 * content_bytes + self.member_bytes * count  # `_order` copies each member

    def copy(self) -> "SortedSet":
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
