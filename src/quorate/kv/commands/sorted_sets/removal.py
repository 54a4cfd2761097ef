"""The commands that remove a range of a sorted set, or pop members at one of its ends."""

from functools import partial
from typing import Final

from quorate.kv.commands.members import pay_for_changes
from quorate.kv.commands.sorted_sets.bounds import Bounds, MemberBounds, RankBounds, ScoreBounds
from quorate.kv.commands.sorted_sets.results import SCORED_STEPS, read_entries, with_scores
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.sorted_value import SortedSet, member_of, score_of
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import keys_to_pop, parse_count, parse_multi_pop, syntax_error
from quorate.kv.parts import release, string_parts
from quorate.protocol.replies import NULL_ARRAY, Reply, Shape, Shaped

SORTED_REMOVAL = Family("sorted-set")
_command = partial(SORTED_REMOVAL.command, level=5, is_raw=True)

_REMOVE_STEPS: Final = 9
_KEY_STEPS: Final = 5


def _remove(
    context: Context, key: bytes, value: SortedSet, start: int, stop: int, event: bytes
) -> None:
    if start == stop:
        return
    if stop - start == len(value):
        context.notify(EventClass.SORTED_SET, event, key)
        context.delete(key)
        return
    entries = read_entries(context, value, start, stop, _REMOVE_STEPS)
    pay_for_changes(context, value, len(entries), total_length(entries))
    context.database.prepare_change(key, value)
    value.remove_entries(start, entries)
    context.database.update(key, value)
    context.notify(EventClass.SORTED_SET, event, key)
    release(entries)


def _remove_range(context: Context, key: bytes, bounds: Bounds, event: bytes) -> int:
    value = context.collection(key, SortedSet)
    start, stop = bounds.find(context, value)
    _remove(context, key, value, start, stop, event)
    return stop - start


@_command(
    "ZREMRANGEBYRANK key start stop",
    "write",
    "Removes the members between two ranks. Returns the number removed.",
)
def zremrangebyrank(context: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    return _remove_range(context, key, RankBounds(first, last), b"zremrangebyrank")


@_command(
    "ZREMRANGEBYSCORE key min max",
    "write",
    "Removes the members between two scores. Returns the number removed.",
)
def zremrangebyscore(context: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    return _remove_range(context, key, ScoreBounds(low, high), b"zremrangebyscore")


@_command(
    "ZREMRANGEBYLEX key min max",
    "write",
    "Removes the members in a lexicographic range. All scores must be equal. Returns the number "
    "removed.",
)
def zremrangebylex(context: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    return _remove_range(context, key, MemberBounds(low, high), b"zremrangebylex")


def _pop(context: Context, key: bytes, count: int, *, is_lowest: bool) -> list[bytes]:
    """Removes up to `count` members at one end. Returns their entries, the outermost first."""
    value = context.collection(key, SortedSet)
    count = min(count, len(value))
    if not count:
        return []
    start = 0 if is_lowest else len(value) - count
    entries = read_entries(context, value, start, start + count, SCORED_STEPS)
    context.check_reply(total_length(entries))
    _remove(context, key, value, start, start + count, b"zpopmin" if is_lowest else b"zpopmax")
    if not is_lowest:
        entries.reverse()
    return entries


def _pop_reply(
    context: Context, key: bytes, counts: tuple[bytes, ...], *, is_lowest: bool
) -> Reply:
    if len(counts) > 1:
        raise syntax_error()
    count = parse_count(counts[0]) if counts else 1
    items = with_scores(_pop(context, key, count, is_lowest=is_lowest))
    return Shaped(Shape.PAIRS, items) if counts else items


@_command(
    "ZPOPMIN key [count]",
    "write fast",
    "Removes the members with the lowest scores, and returns them with their scores.",
    keys="rw",
)
def zpopmin(context: Context, key: bytes, *counts: bytes) -> Reply:
    return _pop_reply(context, key, counts, is_lowest=True)


@_command(
    "ZPOPMAX key [count]",
    "write fast",
    "Removes the members with the highest scores, and returns them with their scores.",
    keys="rw",
)
def zpopmax(context: Context, key: bytes, *counts: bytes) -> Reply:
    return _pop_reply(context, key, counts, is_lowest=False)


@_command(
    "ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]",
    "write movablekeys",
    "Pops from the first non-empty sorted set. Returns its key, and members with their scores.",
    keys=keys_to_pop,
)
def zmpop(context: Context, *arguments: bytes) -> Reply:
    keys, is_lowest, count = parse_multi_pop(arguments, b"MIN", b"MAX")
    context.spend_always(len(keys) * _KEY_STEPS)
    for part in string_parts(keys):
        for key in part:
            if entries := _pop(context, key, count, is_lowest=is_lowest):
                return [key, _nested_pairs(entries)]
    return NULL_ARRAY


def _nested_pairs(entries: list[bytes]) -> list[Reply]:
    pairs: list[Reply] = []
    for part in string_parts(entries):
        # Use tuples, because the garbage collector soon stops tracking them.
        pairs += [(member_of(entry), score_of(entry)) for entry in part]
    release(entries)
    return pairs
