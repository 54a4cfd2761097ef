"""The commands that combine sets: intersections, unions and differences."""

from functools import partial
from typing import Any, Final

from quorate.kv.commands.members import (
    HASHED_PER_STEP,
    LOOKUP_STEPS,
    REPLY_STEPS,
    check_replacement,
    checked,
    lookup_steps,
    order_steps,
)
from quorate.kv.commands.scanning import next_page
from quorate.kv.commands.sets.inputs import KEY_STEPS, Inputs
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.set_value import Set, in_reply_order
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import keys_to_read, parse_at_least, parse_numkeys, syntax_error
from quorate.kv.errors import RefusedError
from quorate.kv.parts import release, string_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply, Shape, Shaped
from quorate.slices import PART_ITEMS, pause_point

SET_ALGEBRA = Family("set")
_command = partial(SET_ALGEBRA.command, level=5, is_raw=True, is_slow=True)

_STORE_STEPS: Final = 5
_SEEN_STEPS: Final = 3
"""The cost per member of a union or difference, for possibly adding it to a temporary set."""
_FIRST_PAGE: Final = 128
_FEW_SETS: Final = 4


def _sets(context: Context, keys: tuple[bytes, ...], destination: bytes | None = None) -> Inputs:
    context.spend_always(KEY_STEPS * len(keys))
    return Inputs(context, keys, destination, may_be_sorted=False)


def _members(context: Context, value: Keyed[Any]) -> list[bytes]:
    context.spend_always(order_steps(value))
    return value.names()


def _members_in(value: Keyed[Any], members: list[bytes]) -> list[bytes]:
    """Returns the members that are in a set. Consumes the list."""
    found: list[bytes] = []
    for part in string_parts(members):
        found += [member for member in part if value.get(member)]
    release(members)
    return found


def _in_all(
    context: Context, members: list[bytes], sets: Inputs, numbers: list[int]
) -> list[bytes]:
    """Returns the members of the first of these sets that are also in all the others."""
    for position in range(1, len(numbers)):
        if not members:
            break
        number = numbers[position]
        value = sets.at(number)
        if context.level < Since.WORK_CEILING or sets.keys[number] != sets.keys[numbers[0]]:
            context.spend_always(lookup_steps(members))
            members = _members_in(value, members)
    return members


def _intersection(context: Context, sets: Inputs) -> list[bytes]:
    numbers = sets.smallest_first()
    return _in_all(context, _members(context, sets.at(numbers[0])), sets, numbers)


def _union(context: Context, sets: Inputs) -> list[bytes]:
    steps = count = 0
    for number in range(len(sets.keys)):
        value = sets.at(number)
        steps += order_steps(value) + len(value)
        count += len(value)
    context.spend_always(steps)
    context.spend(_SEEN_STEPS * count)
    seen = Set()
    members: list[bytes] = []
    try:
        for number in range(len(sets.keys)):
            if number >= _FEW_SETS:
                pause_point()
            value, before = sets.at(number), len(members)
            names = value.names()
            for part in string_parts(names):
                members += [member for member in part if seen.set(member, value=True) is None]
            release(names)
            sets.count_taken(value, len(members) - before)
    finally:
        seen.release()  # otherwise an exception would free the set without pausing
    return members


def _difference(context: Context, sets: Inputs) -> list[bytes]:
    first = sets.at(0)
    context.spend_always(len(first))
    context.spend(_SEEN_STEPS * len(first))
    members = _members(context, first)
    left = first.copy()
    assert isinstance(left, Set)
    try:
        _subtract(context, left, sets)
        return _members_in(left, members)
    finally:
        left.release()  # otherwise an exception would free both without pausing
        release(members)


def _subtract(context: Context, left: Set, sets: Inputs) -> None:
    for number in range(1, len(sets.keys)):  # each costs as much as the smaller side
        other = sets.at(number)
        if len(other) < len(left):
            removed = _members(context, other)
        else:
            context.spend_always(LOOKUP_STEPS * len(left) + left.name_bytes // HASHED_PER_STEP)
            removed = [member for piece in left.pieces() for member in piece if other.get(member)]
        for part in string_parts(removed):
            for member in part:
                left.pop(member)
        release(removed)


def _reply(context: Context, members: list[bytes]) -> Reply:
    context.spend_always(REPLY_STEPS * len(members))
    return Shaped(Shape.SET, in_reply_order(checked(context, members)))


def _store(context: Context, key: bytes, members: list[bytes], event: bytes) -> int:
    value, count, length = Set(), len(members), total_length(members)
    context.spend_always(_STORE_STEPS * count + length // HASHED_PER_STEP)
    check_replacement(context, key, value.size_for(count, length))
    if members:
        for part in string_parts(members):
            for member in part:
                value.add(member)
        release(members)
        context.database.set(key, value)
        context.notify(EventClass.SET, event, key)
    elif context.database.get(key) is not None:
        context.delete(key)
    return count


@_command("SINTER key [key ...]", "readonly", "Returns the intersection of the sets.")
def sinter(context: Context, *keys: bytes) -> Reply:
    return _reply(context, _intersection(context, _sets(context, keys)))


@_command(
    "SINTERSTORE destination key [key ...]",
    "write denyoom",
    "Overwrites `destination` with the result of `SINTER`. Returns the number of members.",
    keys="w r",
)
def sinterstore(context: Context, destination: bytes, *keys: bytes) -> Reply:
    members = _intersection(context, _sets(context, keys, destination))
    return _store(context, destination, members, b"sinterstore")


@_command("SUNION key [key ...]", "readonly", "Returns the union of the sets.")
def sunion(context: Context, *keys: bytes) -> Reply:
    return _reply(context, _union(context, _sets(context, keys)))


@_command(
    "SUNIONSTORE destination key [key ...]",
    "write denyoom",
    "Overwrites `destination` with the result of `SUNION`. Returns the number of members.",
    keys="w r",
)
def sunionstore(context: Context, destination: bytes, *keys: bytes) -> Reply:
    members = _union(context, _sets(context, keys, destination))
    return _store(context, destination, members, b"sunionstore")


@_command(
    "SDIFF key [key ...]",
    "readonly",
    "Returns the members of the first set that are in none of the others.",
)
def sdiff(context: Context, *keys: bytes) -> Reply:
    return _reply(context, _difference(context, _sets(context, keys)))


@_command(
    "SDIFFSTORE destination key [key ...]",
    "write denyoom",
    "Overwrites `destination` with the result of `SDIFF`. Returns the number of members.",
    keys="w r",
)
def sdiffstore(context: Context, destination: bytes, *keys: bytes) -> Reply:
    members = _difference(context, _sets(context, keys, destination))
    return _store(context, destination, members, b"sdiffstore")


def _parse_limit(options: tuple[bytes, ...]) -> int:
    limit = 0
    for position in range(0, len(options), 2):
        if position > PART_ITEMS:
            pause_point()
        if options[position].upper() != b"LIMIT" or position + 1 == len(options):
            raise syntax_error()
        limit = parse_at_least(options[position + 1], 0, "LIMIT can't be negative")
    return limit


@_command(
    "SINTERCARD numkeys key [key ...] [LIMIT limit]",
    "readonly movablekeys",
    "Returns the size of the sets' intersection, up to `limit` (0 means no limit).",
    keys=keys_to_read,
)
def sintercard(context: Context, numkeys: bytes, *arguments: bytes) -> Reply:
    count = parse_numkeys(numkeys)
    if count > len(arguments):
        raise RefusedError("Number of keys can't be greater than number of args")
    limit = _parse_limit(arguments[count:])
    sets = _sets(context, arguments[:count])
    numbers = sets.smallest_first()
    smallest = sets.at(numbers[0])
    if not 0 < limit < len(smallest):
        members = _in_all(context, _members(context, smallest), sets, numbers)
        found = len(members)
        release(members)
        return found
    cursor, found, seen = 0, 0, 0
    while True:  # in growing pages, to stop soon after the limit
        cursor, members = next_page(context, smallest, cursor, _FIRST_PAGE + seen // 4)
        seen += len(members)
        found += len(_in_all(context, members, sets, numbers))
        if found >= limit or not cursor:
            return min(found, limit)
