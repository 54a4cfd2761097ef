"""The commands that read or count a range of a sorted set."""

from functools import partial
from typing import Final

from quorate.kv.commands.sorted_sets.bounds import Bounds, MemberBounds, RankBounds, ScoreBounds
from quorate.kv.commands.sorted_sets.results import (
    MEMBER_STEPS,
    SCORED_STEPS,
    STORE_STEPS,
    read_entries,
    reply_of,
    store,
)
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import as_keyword, parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, pause_point

SORTED_RANGES = Family("sorted-set")
_command = partial(SORTED_RANGES.command, level=5, is_raw=True)

_BY_RANK: Final = b"BYRANK"
_BY_SCORE: Final = b"BYSCORE"
_BY_BYTES: Final = b"BYLEX"


class _Range:
    """The parsed arguments of `ZRANGE` after the key.

    Args:
        arguments: two bounds, then options.
        by: the fixed kind of bounds for an older command such as `ZRANGEBYSCORE`. Those commands do
            not accept `BYSCORE`, `BYLEX` or `REV`.
        is_reversed: whether such a command starts at the highest score.
        is_stored: whether the result is stored, in which case `WITHSCORES` is rejected.
    """

    def __init__(
        self,
        arguments: tuple[bytes, ...],
        by: bytes = b"",
        *,
        is_reversed: bool = False,
        is_stored: bool = False,
    ) -> None:
        self._by, self._is_reversed, self._has_scores = by or _BY_RANK, is_reversed, False
        self._offset, self._count = 0, -1
        position = 2
        while position < len(arguments):
            if position > PART_ITEMS:
                pause_point()
            option = as_keyword(arguments[position])
            if option == b"WITHSCORES" and not is_stored:
                self._has_scores = True
            elif option == b"LIMIT" and position + 2 < len(arguments):
                self._offset = parse_integer(arguments[position + 1])
                self._count = parse_integer(arguments[position + 2])
                position += 2
            elif option == b"REV" and not by and not self._is_reversed:
                self._is_reversed = True
            elif option in (_BY_SCORE, _BY_BYTES) and not by and self._by == _BY_RANK:
                self._by = option
            else:
                raise syntax_error()
            position += 1
        self._bounds = self._parse_bounds(arguments[0], arguments[1])

    def _parse_bounds(self, first: bytes, last: bytes) -> Bounds:
        if self._by == _BY_RANK:
            if self._count != -1:
                raise RefusedError(
                    "syntax error, LIMIT is only supported in combination with either BYSCORE or "
                    "BYLEX"
                )
            return RankBounds(first, last, is_reversed=self._is_reversed)
        low, high = (last, first) if self._is_reversed else (first, last)
        if self._by == _BY_SCORE:
            return ScoreBounds(low, high)
        if self._has_scores:
            raise RefusedError("syntax error, WITHSCORES not supported in combination with BYLEX")
        return MemberBounds(low, high)

    def entries(self, context: Context, key: bytes, steps: int) -> list[bytes]:
        """Returns the entries in ascending order, and spends `steps` for each."""
        value = context.collection(key, SortedSet)
        start, stop = self._bounds.find(context, value)
        offset = 0 if self._by == _BY_RANK else self._offset
        count = stop - start - offset
        if self._count >= 0:
            count = min(count, self._count)
        if offset < 0 or count <= 0:
            return []
        start = stop - offset - count if self._is_reversed else start + offset
        return read_entries(context, value, start, start + count, steps)

    def reply(self, context: Context, key: bytes) -> Reply:
        entries = self.entries(context, key, SCORED_STEPS if self._has_scores else MEMBER_STEPS)
        if self._is_reversed:
            entries.reverse()
        return reply_of(context, entries, has_scores=self._has_scores)


@_command(
    "ZRANGESTORE destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
    "write denyoom",
    "Stores a range of a sorted set in a key. Returns the number of members.",
    keys="w r",
)
def zrangestore(context: Context, destination: bytes, source: bytes, *arguments: bytes) -> Reply:
    entries = _Range(arguments, is_stored=True).entries(context, source, STORE_STEPS)
    return store(context, destination, entries, b"zrangestore")


@_command(
    "ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
    "readonly",
    "Returns a range of a sorted set's members: by rank, by score or lexicographically.",
)
def zrange(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments).reply(context, key)


@_command("ZREVRANGE key start stop [WITHSCORES]", "readonly", "`ZRANGE` with `REV`.")
def zrevrange(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments, _BY_RANK, is_reversed=True).reply(context, key)


@_command(
    "ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]",
    "readonly",
    "`ZRANGE` with `BYSCORE`.",
)
def zrangebyscore(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments, _BY_SCORE).reply(context, key)


@_command(
    "ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]",
    "readonly",
    "`ZRANGE` with `BYSCORE` and `REV`.",
)
def zrevrangebyscore(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments, _BY_SCORE, is_reversed=True).reply(context, key)


@_command("ZRANGEBYLEX key min max [LIMIT offset count]", "readonly", "`ZRANGE` with `BYLEX`.")
def zrangebylex(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments, _BY_BYTES).reply(context, key)


@_command(
    "ZREVRANGEBYLEX key max min [LIMIT offset count]",
    "readonly",
    "`ZRANGE` with `BYLEX` and `REV`.",
)
def zrevrangebylex(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _Range(arguments, _BY_BYTES, is_reversed=True).reply(context, key)


@_command("ZCOUNT key min max", "readonly fast", "Counts the members between two scores.")
def zcount(context: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    start, stop = ScoreBounds(low, high).find(context, context.collection(key, SortedSet))
    return stop - start


@_command(
    "ZLEXCOUNT key min max",
    "readonly fast",
    "Counts the members in a lexicographic range. All scores must be equal.",
)
def zlexcount(context: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    start, stop = MemberBounds(low, high).find(context, context.collection(key, SortedSet))
    return stop - start
