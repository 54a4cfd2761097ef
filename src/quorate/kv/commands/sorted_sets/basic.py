"""Commands that add, remove and look up individual members of a sorted set."""

import math
from functools import partial
from typing import Final

from quorate.kv.commands.members import (
    check_additions,
    has_any,
    parse_random_count,
    pay_for_changes,
    random_member,
    random_members,
)
from quorate.kv.commands.scanning import scan_members
from quorate.kv.commands.sorted_sets.results import (
    BYTES_PER_STEP,
    SCORED_STEPS,
    SEARCH_STEPS,
    pairs_of,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.access import READ, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import as_keyword
from quorate.kv.errors import RefusedError
from quorate.kv.parts import release, string_parts
from quorate.protocol.doubles import format_double, parse_double
from quorate.protocol.replies import NULL_ARRAY, Reply
from quorate.slices import PART_ITEMS, pause_point

SORTED_SETS = Family("sorted-set")
_command = partial(SORTED_SETS.command, level=5, is_raw=True)

_CHANGE_STEPS: Final = 19
"""The cost of adding, moving or removing one member by name."""
_USUAL_SCORE_BYTES: Final = 32
_PARSED_PER_STEP: Final = 8
"""Bytes parsed per step, for an unusually long score."""

_NX: Final = 1
_XX: Final = 2
_GT: Final = 4
_LT: Final = 8
_CH: Final = 16
_INCR: Final = 32
_OPTIONS: Final = {b"NX": _NX, b"XX": _XX, b"GT": _GT, b"LT": _LT, b"CH": _CH, b"INCR": _INCR}


def _incremented_key(arguments: list[bytes]) -> UsedKeys:
    """`INCR` returns the score."""
    for word in arguments[2:-2]:
        option = zadd_option(word)
        if option in {0, _INCR}:
            return [(arguments[1], READ)] if option else []
        pause_point()
    return []


@_command(
    "ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
    "write denyoom fast",
    "Adds members to a sorted set, or updates their scores. Returns the number of new members.",
    reveals=_incremented_key,
)
def zadd(context: Context, key: bytes, *arguments: bytes) -> Reply:
    options, scores, members = _parse_additions(context, arguments)
    value = context.collection(key, SortedSet)
    length = total_length(members)
    pay_for_changes(context, value, len(members), length)
    value.select(members)
    if not options & _XX:
        check_additions(context, value, members, length)
    if options & _INCR:
        return _increment(context, key, value, members[0], scores[0], options)
    before, changed, position = len(value), 0, 0
    for part in string_parts(members):
        for member in part:
            old, score = value.get(member), scores[position]
            position += 1
            if old != score and _is_allowed(options, old, score):
                if not changed:
                    context.database.prepare_change(key, value)
                value.set(member, score)
                changed += 1
    release(scores)
    release(members)
    if changed:
        context.database.update(key, value)
        context.notify(EventClass.SORTED_SET, b"zadd", key)
    return changed if options & _CH else len(value) - before


def _parse_additions(
    context: Context, arguments: tuple[bytes, ...]
) -> tuple[int, list[float], list[bytes]]:
    """Returns options, scores and members."""
    context.spend_always(len(arguments) // 2 * _CHANGE_STEPS)
    options = first = 0
    while first < len(arguments) and (option := zadd_option(arguments[first])):
        options |= option
        first += 1
        if first > PART_ITEMS:
            pause_point()
    if first == len(arguments) or (len(arguments) - first) % 2:
        raise syntax_error()
    if options:
        _check_options(options, pairs=(len(arguments) - first) // 2)
    scores: list[float] = []
    members: list[bytes] = []
    for part in string_parts(arguments[first:]):
        for position in range(0, len(part), 2):
            text, member = part[position], part[position + 1]
            if len(text) > _USUAL_SCORE_BYTES:
                context.spend(len(text) // _PARSED_PER_STEP)
            score = parse_double(text)
            if score is None:
                raise RefusedError("value is not a valid float")
            if len(member) > context.keyspace.max_value_bytes:
                raise context.keyspace.too_long()
            scores.append(score)
            members.append(member)
    return options, scores, members


def zadd_option(word: bytes) -> int:
    """Returns the bit for a `ZADD` option, or 0. Numbers, the common case, skip the lookup."""
    return _OPTIONS.get(as_keyword(word), 0) if word and word[0] > ord("9") else 0


def _check_options(options: int, *, pairs: int) -> None:
    if options & _NX and options & _XX:
        raise RefusedError("XX and NX options at the same time are not compatible")
    if (options & (_NX | _GT | _LT)).bit_count() > 1:
        raise RefusedError("GT, LT, and/or NX options at the same time are not compatible")
    if options & _INCR and pairs > 1:
        raise RefusedError("INCR option supports a single increment-element pair")


def _is_allowed(options: int, old: float | None, score: float) -> bool:
    if old is None:
        return not options & _XX
    return not (
        options & _NX or (options & _GT and score <= old) or (options & _LT and score >= old)
    )


def _increment(
    context: Context, key: bytes, value: SortedSet, member: bytes, increment: float, options: int
) -> float | None:
    old = value.get(member)
    score = increment if old is None else old + increment
    if not _is_allowed(options, old, score):
        return None
    if math.isnan(score):
        raise RefusedError("resulting score is not a number (NaN)")
    if score != old:
        context.database.prepare_change(key, value)
        value.set(member, score)
        context.database.update(key, value)
        context.notify(EventClass.SORTED_SET, b"zincr", key)
    return score


@_command(
    "ZINCRBY key increment member",
    "write denyoom fast",
    "Increments a member's score (0 if missing). Returns the new score.",
    keys="rw",
)
def zincrby(context: Context, key: bytes, increment: bytes, member: bytes) -> Reply:
    return zadd(context, key, b"INCR", increment, member)


@_command(
    "ZREM key member [member ...]",
    "write fast",
    "Removes members from a sorted set, and deletes the key if none remain. Returns the number "
    "removed.",
)
def zrem(context: Context, key: bytes, *members: bytes) -> Reply:
    value = context.collection(key, SortedSet)
    context.spend_always(len(members) * _CHANGE_STEPS)
    pay_for_changes(context, value, len(members), total_length(members))
    value.select(members)
    if not has_any(value, members):
        return 0
    before = len(value)
    context.database.prepare_change(key, value)
    for part in string_parts(members):
        for member in part:
            value.pop(member)
    context.database.update(key, value)
    context.notify_removal(EventClass.SORTED_SET, b"zrem", key, value)
    return before - len(value)


@_command("ZCARD key", "readonly fast", "Returns the number of members in a sorted set.", keys="-")
def zcard(context: Context, key: bytes) -> Reply:
    return len(context.collection(key, SortedSet))


@_command("ZSCORE key member", "readonly fast", "Returns a member's score, or nil.")
def zscore(context: Context, key: bytes, member: bytes) -> Reply:
    return context.collection(key, SortedSet).get(member)


@_command(
    "ZMSCORE key member [member ...]",
    "readonly fast",
    "Returns the scores of several members, with nil for missing members.",
)
def zmscore(context: Context, key: bytes, *members: bytes) -> Reply:
    value = context.collection(key, SortedSet)
    context.spend_always(len(members) * SCORED_STEPS)
    value.select(members)
    scores: list[float | None] = []
    for part in string_parts(members):
        scores += [value.get(member) for member in part]
    return scores


@_command(
    "ZRANK key member [WITHSCORE]",
    "readonly fast",
    "Returns a member's rank, or nil. The lowest score has rank 0.",
)
def zrank(context: Context, key: bytes, member: bytes, *options: bytes) -> Reply:
    return _rank(context, key, member, options, is_reversed=False)


@_command(
    "ZREVRANK key member [WITHSCORE]",
    "readonly fast",
    "Returns a member's rank, or nil. The highest score has rank 0.",
)
def zrevrank(context: Context, key: bytes, member: bytes, *options: bytes) -> Reply:
    return _rank(context, key, member, options, is_reversed=True)


def _rank(
    context: Context, key: bytes, member: bytes, options: tuple[bytes, ...], *, is_reversed: bool
) -> Reply:
    if len(options) > 1:
        name = "zrevrank" if is_reversed else "zrank"
        raise RefusedError(f"wrong number of arguments for '{name}' command")
    if options and options[0].upper() != b"WITHSCORE":
        raise syntax_error()
    value = context.collection(key, SortedSet)
    score = value.get(member)
    if score is None:
        return NULL_ARRAY if options else None
    context.spend(SEARCH_STEPS + len(member) // BYTES_PER_STEP)
    rank = value.rank(score, member)
    if is_reversed:
        rank = len(value) - 1 - rank
    return [rank, score] if options else rank


@_command(
    "ZRANDMEMBER key [count [WITHSCORES]]",
    "readonly",
    "Returns random members of a sorted set. A negative count allows repeats.",
)
def zrandmember(context: Context, key: bytes, *arguments: bytes) -> Reply:
    if not arguments:
        return random_member(context, context.collection(key, SortedSet))
    count, has_scores = parse_random_count(arguments, b"WITHSCORES")
    value = context.collection(key, SortedSet)
    members = random_members(context, value, count)
    length = total_length(members)
    context.check_reply(length)
    if not has_scores:
        return members
    context.spend_always(len(members) * SCORED_STEPS + length // BYTES_PER_STEP)
    value.select(members)
    return pairs_of(members, value.get)


@_command(
    "ZSCAN key cursor [MATCH pattern] [COUNT count]",
    "readonly",
    "Iterates over a sorted set's members and scores with a cursor, like `SCAN`.",
    is_slow=True,
)
def zscan(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return scan_members(context, key, SortedSet, arguments, format_double)
