"""Commands that add, remove and read set members. Unions and the like are in `algebra`."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.members import (
    LOOKUP_STEPS,
    REPLY_STEPS,
    all_members,
    check_additions,
    checked,
    checked_length,
    has_any,
    pay_for_changes,
    random_member,
    random_members,
)
from quorate.kv.commands.scanning import scan_members
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.set_value import Set
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import parse_count, parse_signed_count, syntax_error
from quorate.kv.parts import string_parts
from quorate.protocol.replies import Reply, Shape, Shaped

SETS = Family("set")
_command = partial(SETS.command, level=5, is_raw=True)

_CHANGE_STEPS: Final = 7
_RANKED_STEPS: Final = 4
"""Added to `_CHANGE_STEPS` for removing a member that was drawn at random."""


def _has_all(value: Set, members: Sequence[bytes]) -> bool:
    for part in string_parts(members):
        for member in part:
            if not value.get(member):
                return False
    return True


def _add(context: Context, key: bytes, value: Set, members: Sequence[bytes]) -> int:
    """Adds members; returns how many are new."""
    if _has_all(value, members):
        return 0
    before = len(value)
    context.database.prepare_change(key, value)
    for part in string_parts(members):
        for member in part:
            value.add(member)
    context.database.update(key, value)
    context.notify(EventClass.SET, b"sadd", key)
    return len(value) - before


def _remove(
    context: Context, key: bytes, value: Set, members: Sequence[bytes], event: bytes
) -> int:
    """Removes members; returns how many existed."""
    context.spend_always(_CHANGE_STEPS * len(members))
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
    context.notify_removal(EventClass.SET, event, key, value)
    return before - len(value)


@_command(
    "SADD key member [member ...]",
    "write denyoom fast",
    "Adds members to a set. Returns the number of new members.",
)
def sadd(context: Context, key: bytes, *members: bytes) -> Reply:
    value = context.collection(key, Set)
    length = checked_length(context, members)
    context.spend_always(_CHANGE_STEPS * len(members))
    pay_for_changes(context, value, len(members), length)
    value.select(members)
    check_additions(context, value, members, length)
    return _add(context, key, value, members)


@_command(
    "SREM key member [member ...]",
    "write fast",
    "Removes members from a set, and deletes the key if none remain. Returns the number removed.",
)
def srem(context: Context, key: bytes, *members: bytes) -> Reply:
    return _remove(context, key, context.collection(key, Set), members, b"srem")


@_command(
    "SMOVE source destination member",
    "write fast",
    "Moves a member to another set. Returns 1, or 0 if the member is not in the source.",
    keys="rw w",
)
def smove(context: Context, source: bytes, destination: bytes, member: bytes) -> Reply:
    origin = context.collection(source, Set)
    if not len(origin):
        return 0
    target = context.collection(destination, Set)
    if not origin.get(member):
        return 0
    if source != destination:
        context.spend(_CHANGE_STEPS)
        pay_for_changes(context, target, 1, len(member))
        context.check_move(target, member)
        _remove(context, source, origin, [member], b"srem")
        _add(context, destination, target, [member])
    return 1


@_command(
    "SPOP key [count]",
    "write fast",
    "Removes and returns a random member, or up to `count` members.",
    keys="rw",
)
def spop(context: Context, key: bytes, *counts: bytes) -> Reply:
    if len(counts) > 1:
        raise syntax_error()
    count = parse_count(counts[0]) if counts else 1
    value = context.collection(key, Set)
    members = checked(context, random_members(context, value, count))
    if 0 < len(value) <= count:
        context.notify(EventClass.SET, b"spop", key)
        context.delete(key)
    else:
        context.spend(_RANKED_STEPS * len(members))
        _remove(context, key, value, members, b"spop")
    if counts:
        return Shaped(Shape.SET, members)
    return members[0] if members else None


@_command("SCARD key", "readonly fast", "Returns the number of members in a set.", keys="-")
def scard(context: Context, key: bytes) -> Reply:
    return len(context.collection(key, Set))


@_command(
    "SISMEMBER key member",
    "readonly fast",
    "Returns 1 if a set contains a member, else 0.",
    keys="-",
)
def sismember(context: Context, key: bytes, member: bytes) -> Reply:
    return 1 if context.collection(key, Set).get(member) else 0


@_command(
    "SMISMEMBER key member [member ...]",
    "readonly fast",
    "For each member, returns 1 if the set contains it, else 0.",
)
def smismember(context: Context, key: bytes, *members: bytes) -> Reply:
    value = context.collection(key, Set)
    context.spend_always((LOOKUP_STEPS + REPLY_STEPS) * len(members))
    value.select(members)
    found: list[int] = []
    for part in string_parts(members):
        found += [1 if value.get(member) else 0 for member in part]
    return found


@_command("SMEMBERS key", "readonly", "Returns all members of a set.")
def smembers(context: Context, key: bytes) -> Reply:
    return Shaped(Shape.SET, checked(context, all_members(context, context.collection(key, Set))))


@_command(
    "SRANDMEMBER key [count]",
    "readonly",
    "Returns a random member, or up to `count` distinct members. A negative count allows repeats.",
)
def srandmember(context: Context, key: bytes, *counts: bytes) -> Reply:
    if not counts:
        return random_member(context, context.collection(key, Set))
    if len(counts) > 1:
        raise syntax_error()
    count = parse_signed_count(counts[0])
    return checked(context, random_members(context, context.collection(key, Set), count))


@_command(
    "SSCAN key cursor [MATCH pattern] [COUNT count]",
    "readonly",
    "Iterates over a set's members with a cursor, like `SCAN`.",
    is_slow=True,
)
def sscan(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return scan_members(context, key, Set, arguments)
