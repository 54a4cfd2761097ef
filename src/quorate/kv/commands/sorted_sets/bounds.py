"""Parses and locates the three kinds of sorted set range: by rank, by score and lexicographic."""

from typing import Final

from quorate.kv.commands.sorted_sets.results import BYTES_PER_STEP, SEARCH_STEPS
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.parsing import index_range
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.doubles import parse_double

_PROBE_STEPS: Final = 3


class Bounds:
    """The two ends of a range. The constructors raise `RefusedError` for an invalid argument."""

    def find(self, context: Context, value: SortedSet) -> tuple[int, int]:
        """Returns the first rank in the range and the first after it; equal if it is empty."""
        context.spend(SEARCH_STEPS)
        return self._ranks(value) if len(value) else (0, 0)

    def _ranks(self, value: SortedSet) -> tuple[int, int]:
        raise NotImplementedError


class RankBounds(Bounds):
    """An inclusive range of ranks. A negative rank counts from the end."""

    def __init__(self, first: bytes, last: bytes, *, is_reversed: bool = False) -> None:
        self._first, self._last = parse_integer(first), parse_integer(last)
        self._is_reversed = is_reversed

    def _ranks(self, value: SortedSet) -> tuple[int, int]:
        length = len(value)
        start, stop = index_range(self._first, self._last, length)
        return (length - stop, length - start) if self._is_reversed else (start, stop)


class ScoreBounds(Bounds):
    """A range of scores. Each bound is inclusive unless it is prefixed with `(`."""

    def __init__(self, low: bytes, high: bytes) -> None:
        self._low, self._high = _parse_score(low), _parse_score(high)
        self._excludes_low, self._excludes_high = low.startswith(b"("), high.startswith(b"(")

    def _ranks(self, value: SortedSet) -> tuple[int, int]:
        start = value.rank_after(self._low) if self._excludes_low else value.rank(self._low)
        stop = value.rank(self._high) if self._excludes_high else value.rank_after(self._high)
        return start, max(start, stop)


def _parse_score(bound: bytes) -> float:
    # Redis is more lenient with bounds than with scores: it accepts whatever strtod fully parses.
    text = bound.removeprefix(b"(")
    score = parse_double(text.lstrip(), may_saturate=True) if text else 0.0
    if score is None:
        raise RefusedError("min or max is not a float")
    return score


class MemberBounds(Bounds):
    """`[` includes a member and `(` excludes it; `-` is before all members and `+` after them."""

    def __init__(self, low: bytes, high: bytes) -> None:
        for bound in (low, high):
            if bound[:1] not in {b"[", b"("} and bound not in {b"-", b"+"}:
                raise RefusedError("min or max not valid string range item")
        self._low, self._high = low, high

    def find(self, context: Context, value: SortedSet) -> tuple[int, int]:
        # Each probe of the binary search may copy and compare as many bytes as the bound contains.
        each = _PROBE_STEPS + (len(self._low) + len(self._high)) // BYTES_PER_STEP
        context.spend(each * len(value).bit_length())
        return super().find(context, value)

    def _ranks(self, value: SortedSet) -> tuple[int, int]:
        start = _rank_at(value, self._low, is_behind=self._low.startswith(b"("))
        stop = _rank_at(value, self._high, is_behind=self._high.startswith(b"["))
        return start, max(start, stop)


def _rank_at(value: SortedSet, bound: bytes, *, is_behind: bool) -> int:
    if bound == b"-":
        return 0
    if bound == b"+":
        return len(value)
    return value.rank_by_bytes(bound[1:] + b"\0" if is_behind else bound[1:])
