"""Helpers for hash, set and sorted set commands: work costs, size checks and member selection.

Functions that return members omit expired fields. They charge for finding the members and for
adding them to a reply, but the caller must check the reply's size.
"""

from collections.abc import Sequence
from typing import Final

from quorate.kv.data.hashed_dict import BUCKET_KEYS
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.parsing import parse_signed_count, syntax_error
from quorate.kv.errors import RefusedError
from quorate.kv.parts import release, string_parts
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.slices import PART_ITEMS, in_parts, pause_point

REPLY_STEPS: Final = 2
LOOKUP_STEPS: Final = 2
HASHED_PER_STEP: Final = 256
"""The number of member bytes hashed per step."""
_ORDER_STEPS: Final = 3
_DRAW_STEPS: Final = 5
_RANK_STEPS: Final = 10
_DRAWS_PER_SORT: Final = 12
"""Since level 7, the cost of sorting a bucket is spread over this many random draws.

A bucket stays sorted once it has been sorted.
"""
_CHANGED_PER_STEP: Final = 64
"""Bytes per step for added or removed members, which are hashed repeatedly, copied and compared."""
_REPEATED_BYTES: Final = 16
"""The memory per reply item. If members may repeat, a reply can outgrow its collection."""


def order_steps[ValueT](value: Keyed[ValueT]) -> int:
    """Returns the cost of putting all members in order."""
    return _ORDER_STEPS * len(value) + value.name_bytes // HASHED_PER_STEP


def lookup_steps(members: list[bytes]) -> int:
    """Returns the cost of finding these members in a collection."""
    return LOOKUP_STEPS * len(members) + total_length(members) // HASHED_PER_STEP


def checked_length(context: Context, strings: Sequence[bytes]) -> int:
    """Returns the total length of new members and values. Rejects them if one is too long."""
    length, limit = total_length(strings), context.keyspace.max_value_bytes
    if length > limit and any(max(map(len, part)) > limit for part in in_parts(strings)):
        raise context.keyspace.too_long()
    return length


def pay_for_changes[ValueT](
    context: Context, value: Keyed[ValueT], count: int, length: int
) -> None:
    """Charges for the bytes of members that are added or removed.

    Neighbouring members count too, because they are rehashed when their bucket is split.
    """
    if value.is_hashed:
        length += min(count, BUCKET_KEYS) * value.name_bytes // max(len(value), BUCKET_KEYS)
    context.spend(length // _CHANGED_PER_STEP)


def check_additions[ValueT](
    context: Context, value: Keyed[ValueT], members: Sequence[bytes], length: int
) -> None:
    """Rejects members totalling `length` bytes if those that are new would not fit in memory."""
    growth = value.size_for(len(members), length)
    if not context.keyspace.has_room_for(growth):  # only then is it worth looking up each member
        growth = 0
        for part in string_parts(members):
            growth += sum(value.size_for(1, len(each)) for each in part if value.get(each) is None)
    context.check_growth(growth)


def check_replacement(context: Context, key: bytes, size: int) -> None:
    """Rejects a value of this size if it would not fit in place of the key's current value."""
    if not context.keyspace.has_room_for(size):
        size -= context.database.size_of(key) or 0
    context.check_growth(size)


def has_any[ValueT](value: Keyed[ValueT], members: Sequence[bytes]) -> bool:
    """Whether one of these members exists."""
    for part in string_parts(members):
        for member in part:
            if value.get(member) is not None:
                return True
    return False


def all_members[ValueT](context: Context, value: Keyed[ValueT]) -> list[bytes]:
    """Returns the members in order."""
    now_ms = context.keyspace.clock.now_ms
    context.spend_always(order_steps(value) + REPLY_STEPS * len(value))
    if not value.expired_at(now_ms):
        return value.names()
    context.spend_always(LOOKUP_STEPS * len(value))
    names = value.names()
    alive: list[bytes] = []
    for part in string_parts(names):
        alive += [member for member in part if value.value_at(member, now_ms) is not None]
    release(names)
    return alive


def checked(context: Context, arguments: list[bytes]) -> list[bytes]:
    """Returns the items, or rejects the command if they are too large for a reply."""
    context.check_reply(total_length(arguments))
    return arguments


def parse_random_count(arguments: tuple[bytes, ...], option: bytes) -> tuple[int, bool]:
    """Parses `count [OPTION]`. Returns the count, and whether the option is given."""
    count = parse_signed_count(arguments[0])
    if len(arguments) == 1:
        return count, False
    if len(arguments) > 2 or arguments[1].upper() != option:
        raise syntax_error()
    if abs(count) > MAX_INTEGER // 2:
        raise RefusedError("value is out of range")
    return count, True


def random_member[ValueT](context: Context, value: Keyed[ValueT]) -> bytes | None:
    """Returns a random member, after checking the reply size; None if there are no members."""
    members = random_members(context, value, -1)
    return checked(context, members)[0] if members else None


def random_members[ValueT](context: Context, value: Keyed[ValueT], count: int) -> list[bytes]:
    """Returns up to `count` distinct members, or exactly `-count` members that may repeat.

    Every choice has the same probability.
    """
    now_ms, length, wanted = context.keyspace.clock.now_ms, len(value), abs(count)
    expired = value.expired_at(now_ms)
    if not count or length == expired:
        return []
    if count >= length - expired:
        return all_members(context, value)
    context.spend_always((_DRAW_STEPS + REPLY_STEPS) * wanted)
    if context.level >= Since.REPLY_LIMIT:
        context.check_reply(_REPEATED_BYTES * (wanted - length))
    draws = wanted * length // (length - expired)  # on average, including hits on expired fields
    if draws * _RANK_STEPS >= length:
        return _drawn_from(context, all_members(context, value), wanted, are_distinct=count > 0)
    # A draw may have to sort a bucket. That differs between nodes, so always charge for it.
    sorting = order_steps(value) * min(draws * BUCKET_KEYS // 2, length) // length
    if context.level >= Since.WORK_CEILING:
        sorting //= _DRAWS_PER_SORT
    context.spend_always(_RANK_STEPS * draws + sorting)
    return _drawn_by_rank(context, value, wanted, are_distinct=count > 0)


def _drawn_from(
    context: Context, members: list[bytes], count: int, *, are_distinct: bool
) -> list[bytes]:
    """Draws members, consuming the list. Distinct draws use a partial Fisher-Yates shuffle."""
    random = context.random()
    chosen: list[bytes] = []
    for drawn in range(1, count + 1):
        place = random.below(len(members))
        chosen.append(members[place])
        if are_distinct:
            members[place] = members[-1]
            members.pop()
        if not drawn % PART_ITEMS:
            pause_point()
    release(members)
    return chosen


def _drawn_by_rank[ValueT](
    context: Context, value: Keyed[ValueT], count: int, *, are_distinct: bool
) -> list[bytes]:
    """Like `_drawn_from`, without listing all members. `moved` records the shuffle's swaps."""
    random, limit, now_ms = context.random(), len(value), context.keyspace.clock.now_ms
    has_expired = value.expired_at(now_ms) > 0
    moved: dict[int, int] = {}
    chosen: list[bytes] = []
    while True:
        place = random.below(limit)
        member = value.member_at(moved.get(place, place))
        if are_distinct:
            limit -= 1
            moved[place] = moved.get(limit, limit)
        if not has_expired or value.value_at(member, now_ms) is not None:
            chosen.append(member)
            if len(chosen) == count:
                return chosen
        pause_point()
