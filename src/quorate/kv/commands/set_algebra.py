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
from quorate.kv.commands.set_inputs import KEY_STEPS, Inputs
from quorate.kv.data.collection import COLLECTIONS_LEVEL, total_length
from quorate.kv.data.keyed import Keyed
from quorate.kv.data.set_value import Set, in_reply_order
from quorate.kv.errors import CommandError
from quorate.kv.parts import release, string_parts
from quorate.kv.table.context import Call
from quorate.kv.table.definition import Family
from quorate.kv.table.parsing import keys_to_read, parse_at_least, parse_numkeys, syntax_error
from quorate.protocol.replies import Reply, Shape, Shaped
from quorate.slices import PART_ITEMS, pause_point

SET_ALGEBRA = Family("set", "Combinations of sets")
_command = partial(SET_ALGEBRA.command, level=COLLECTIONS_LEVEL, is_raw=True, is_slow=True)

_STORE_STEPS: Final = 5
_SEEN_STEPS: Final = 3
"""For each member of a union or a difference, which may enter a temporary set."""
_FIRST_PAGE: Final = 128
_FEW_SETS: Final = 4


def _sets(call: Call, keys: tuple[bytes, ...], destination: bytes | None = None) -> Inputs:
    call.spend(KEY_STEPS * len(keys))
    return Inputs(call, keys, destination, may_be_sorted=False)


def _members(call: Call, value: Keyed[Any]) -> list[bytes]:
    call.spend(order_steps(value))
    return value.names()


def _those_in(value: Keyed[Any], members: list[bytes]) -> list[bytes]:
    """Returns those members that a set has. Uses up the list."""
    found: list[bytes] = []
    for part in string_parts(members):
        found += [member for member in part if value.get(member)]
    release(members)
    return found


def _in_all(call: Call, members: list[bytes], sets: Inputs, numbers: list[int]) -> list[bytes]:
    """Returns those members of the first of these sets that each of the others has."""
    for position in range(1, len(numbers)):
        if not members:
            break
        number = numbers[position]
        value = sets.at(number)
        if not call.counts_all_work or sets.keys[number] != sets.keys[numbers[0]]:
            call.spend(lookup_steps(members))
            members = _those_in(value, members)
    return members


def _intersection(call: Call, sets: Inputs) -> list[bytes]:
    numbers = sets.smallest_first()
    return _in_all(call, _members(call, sets.at(numbers[0])), sets, numbers)


def _union(call: Call, sets: Inputs) -> list[bytes]:
    steps = count = 0
    for number in range(len(sets.keys)):
        value = sets.at(number)
        steps += order_steps(value) + len(value)
        count += len(value)
    call.spend(steps)
    call.spend_from_level_7(_SEEN_STEPS * count)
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
        seen.release()  # an error would drop it without a pause
    return members


def _difference(call: Call, sets: Inputs) -> list[bytes]:
    first = sets.at(0)
    call.spend(len(first))
    call.spend_from_level_7(_SEEN_STEPS * len(first))
    members = _members(call, first)
    left = first.copy()
    assert isinstance(left, Set)
    try:
        _subtract(call, left, sets)
        return _those_in(left, members)
    finally:
        left.release()  # an error would drop both without a pause
        release(members)


def _subtract(call: Call, left: Set, sets: Inputs) -> None:
    for number in range(1, len(sets.keys)):  # each costs as much as the smaller side
        other = sets.at(number)
        if len(other) < len(left):
            doomed = _members(call, other)
        else:
            call.spend(LOOKUP_STEPS * len(left) + left.name_bytes // HASHED_PER_STEP)
            doomed = [member for piece in left.pieces() for member in piece if other.get(member)]
        for part in string_parts(doomed):
            for member in part:
                left.pop(member)
        release(doomed)


def _reply(call: Call, members: list[bytes]) -> Reply:
    call.spend(REPLY_STEPS * len(members))
    return Shaped(Shape.SET, in_reply_order(checked(call, members)))


def _store(call: Call, key: bytes, members: list[bytes]) -> int:
    value, count, length = Set(), len(members), total_length(members)
    call.spend(_STORE_STEPS * count + length // HASHED_PER_STEP)
    check_replacement(call, key, value.size_for(count, length))
    if members:
        for part in string_parts(members):
            for member in part:
                value.add(member)
        release(members)
        call.database.set(key, value)
    elif call.database.get(key) is not None:
        call.database.delete(key)
    return count


@_command("SINTER key [key ...]", "readonly", "The members that all of the sets have.")
def sinter(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _intersection(call, _sets(call, keys)))


@_command(
    "SINTERSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SINTER`. Answers its number of members.",
    keys="w r",
)
def sinterstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _intersection(call, _sets(call, keys, destination)))


@_command("SUNION key [key ...]", "readonly", "The members that any of the sets has.")
def sunion(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _union(call, _sets(call, keys)))


@_command(
    "SUNIONSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SUNION`. Answers its number of members.",
    keys="w r",
)
def sunionstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _union(call, _sets(call, keys, destination)))


@_command(
    "SDIFF key [key ...]", "readonly", "The members of the first set that none of the others has."
)
def sdiff(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _difference(call, _sets(call, keys)))


@_command(
    "SDIFFSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SDIFF`. Answers its number of members.",
    keys="w r",
)
def sdiffstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _difference(call, _sets(call, keys, destination)))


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
    "How many members all of the sets have; at most `limit`, unless that is 0.",
    keys=keys_to_read,
)
def sintercard(call: Call, numkeys: bytes, *words: bytes) -> Reply:
    count = parse_numkeys(numkeys)
    if count > len(words):
        raise CommandError("Number of keys can't be greater than number of args")
    limit = _parse_limit(words[count:])
    sets = _sets(call, words[:count])
    numbers = sets.smallest_first()
    smallest = sets.at(numbers[0])
    if not 0 < limit < len(smallest):
        members = _in_all(call, _members(call, smallest), sets, numbers)
        found = len(members)
        release(members)
        return found
    cursor, found, seen = 0, 0, 0
    while True:  # in growing pages, to stop soon after the limit
        cursor, members = next_page(call, smallest, cursor, _FIRST_PAGE + seen // 4)
        seen += len(members)
        found += len(_in_all(call, members, sets, numbers))
        if found >= limit or not cursor:
            return min(found, limit)
