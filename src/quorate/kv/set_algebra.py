"""The commands that combine sets: intersections, unions and differences."""

from functools import partial
from typing import Final

from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.kv.definition import Family
from quorate.kv.errors import CommandError
from quorate.kv.keyspace import Call
from quorate.kv.members import HASHED_PER_STEP, REPLY_STEPS, checked, lookup_steps, order_steps
from quorate.kv.parsing import keys_to_read, parse_at_least, parse_numkeys, syntax_error
from quorate.kv.replies import Reply, Shape, Shaped
from quorate.kv.scanning import next_page
from quorate.kv.set_value import Set, in_reply_order

SET_ALGEBRA = Family("set", "Combinations of sets")
_command = partial(SET_ALGEBRA.command, level=COLLECTIONS_LEVEL, is_raw=True, is_slow=True)

_KEY_STEPS: Final = 30
"""To find a set and unpack it."""
_STORE_STEPS: Final = 5
_FIRST_PAGE: Final = 128


def _sets(call: Call, keys: tuple[bytes, ...]) -> list[Set]:
    call.spend(_KEY_STEPS * len(keys))
    return [call.collection(key, Set) for key in keys]


def _members(call: Call, value: Set) -> list[bytes]:
    call.spend(order_steps(value))
    return value.names()


def _in_all(call: Call, members: list[bytes], sets: list[Set]) -> list[bytes]:
    """Returns those members that each of the sets has."""
    for value in sets:
        if not members:
            break
        call.spend(lookup_steps(members))
        members = [member for member in members if value.get(member)]
    return members


def _intersection(call: Call, keys: tuple[bytes, ...]) -> list[bytes]:
    smallest, *others = sorted(_sets(call, keys), key=len)
    return _in_all(call, _members(call, smallest), others)


def _union(call: Call, keys: tuple[bytes, ...]) -> list[bytes]:
    sets = _sets(call, keys)
    call.spend(sum(order_steps(value) + len(value) for value in sets))
    return [*{member: None for value in sets for member in value.names()}]


def _difference(call: Call, keys: tuple[bytes, ...]) -> list[bytes]:
    first, *others = _sets(call, keys)
    call.spend(len(first))
    left = dict.fromkeys(_members(call, first))
    for other in others:  # each costs as much as the smaller side
        if len(other) < len(left):
            for member in _members(call, other):
                left.pop(member, None)
        else:
            call.spend(lookup_steps([*left]))
            left = {member: None for member in left if not other.get(member)}
    return [*left]


def _reply(call: Call, members: list[bytes]) -> Reply:
    call.spend(REPLY_STEPS * len(members))
    return Shaped(Shape.SET, in_reply_order(checked(call, members)))


def _store(call: Call, key: bytes, members: list[bytes]) -> int:
    call.spend(_STORE_STEPS * len(members) + sum(map(len, members)) // HASHED_PER_STEP)
    if members:
        value = Set()
        for member in members:
            value.add(member)
        call.database.set(key, value)
    elif call.database.get(key) is not None:
        call.database.delete(key)
    return len(members)


@_command("SINTER key [key ...]", "readonly", "The members that all of the sets have.")
def sinter(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _intersection(call, keys))


@_command(
    "SINTERSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SINTER`. Answers its number of members.",
    keys="w r",
)
def sinterstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _intersection(call, keys))


@_command("SUNION key [key ...]", "readonly", "The members that any of the sets has.")
def sunion(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _union(call, keys))


@_command(
    "SUNIONSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SUNION`. Answers its number of members.",
    keys="w r",
)
def sunionstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _union(call, keys))


@_command(
    "SDIFF key [key ...]", "readonly", "The members of the first set that none of the others has."
)
def sdiff(call: Call, *keys: bytes) -> Reply:
    return _reply(call, _difference(call, keys))


@_command(
    "SDIFFSTORE destination key [key ...]",
    "write denyoom",
    "Replaces a key with the result of `SDIFF`. Answers its number of members.",
    keys="w r",
)
def sdiffstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return _store(call, destination, _difference(call, keys))


def _parse_limit(options: tuple[bytes, ...]) -> int:
    limit = 0
    for position in range(0, len(options), 2):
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
    smallest, *others = sorted(_sets(call, words[:count]), key=len)
    if not 0 < limit < len(smallest):
        return len(_in_all(call, _members(call, smallest), others))
    cursor, found, seen = 0, 0, 0
    while True:  # in growing pages, to stop soon after the limit
        cursor, members = next_page(call, smallest, cursor, _FIRST_PAGE + seen // 4)
        seen += len(members)
        found += len(_in_all(call, members, others))
        if found >= limit or not cursor:
            return min(found, limit)
