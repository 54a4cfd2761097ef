"""A sorted set: members with scores, in the order of the scores and then of their bytes."""

import struct
from typing import ClassVar, Final

import msgspec
from sortedcontainers import SortedList

from quorate.kv.keyed import MAX_LISTED, Keyed

_SCORE_BYTES: Final = 8
_Part = tuple[int, dict[bytes, float], bool]
_double: Final = struct.Struct(">d").pack
_INVERTED: Final = bytes(range(255, -1, -1))


def _sortable(score: float) -> bytes:
    """Returns bytes that sort as the scores do. Both zeros give the same."""
    return _double(score).translate(_INVERTED) if score < 0 else _double(-abs(score))


class SortedSet(Keyed[float]):
    """Scores by member; none is NaN. A *rank* is a position in the order, from 0."""

    type_name: ClassVar[str] = "zset"
    member_bytes: ClassVar[int] = 165
    tag: ClassVar[int] = 3

    def __init__(self) -> None:
        super().__init__()
        # Score and member as one string: that compares faster than a tuple, and never occupies the
        # garbage collector. A set of few members is sorted only when a command needs that.
        self._order: SortedList[bytes] | None = None

    def _sorted(self) -> "SortedList[bytes]":
        if self._order is None:
            self._order = SortedList([_sortable(self.score(each)) + each for each in self.names()])
        return self._order

    def score(self, member: bytes) -> float:
        """Returns the score of an existing member."""
        score = self.get(member)
        assert score is not None
        return score

    def set(self, member: bytes, value: float) -> float | None:
        order = self._sorted() if len(self) >= MAX_LISTED else self._order
        old = super().set(member, value)
        if order is not None and old != value:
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
        return int(self._sorted().bisect_left(_sortable(score) + member))

    def rank_after(self, score: float) -> int:
        """Returns how many members have at most this score."""
        following = (int.from_bytes(_sortable(score)) + 1).to_bytes(_SCORE_BYTES)
        return int(self._sorted().bisect_left(following))

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the members from one rank to before another."""
        entries: list[bytes] = self._sorted()[start:stop]
        return [entry[_SCORE_BYTES:] for entry in entries]

    # ------------------------------------------------------------------ for its database

    @property
    def size(self) -> int:
        return 2 * self.content_bytes + self.member_bytes * len(self)  # the order has each too

    def copy(self) -> "SortedSet":
        copy = SortedSet()
        self._fill(copy)
        copy._order = None if self._order is None else self._order.copy()
        return copy

    def restore(self, part: object) -> None:
        _, members, is_hashed = msgspec.convert(part, _Part)
        self._restore(members, is_hashed=is_hashed)

    def free(self, count: int) -> bool:
        if not self._order:
            return super().free(count)
        del self._order[-count:]
        return True
