"""The commands on members of sets. Those that combine sets are in `set_algebra`."""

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
from quorate.kv.data.collection import COLLECTIONS_LEVEL, total_length
from quorate.kv.data.set_value import Set
from quorate.kv.parts import string_parts
from quorate.kv.table.context import Call
from quorate.kv.table.definition import Family
from quorate.kv.table.parsing import parse_count, parse_signed_count, syntax_error
from quorate.protocol.replies import Reply, Shape, Shaped

SETS = Family("set", "Sets")
_command = partial(SETS.command, level=COLLECTIONS_LEVEL, is_raw=True)

_CHANGE_STEPS: Final = 7
_RANKED_STEPS: Final = 4
"""To remove a member of a set from which members are drawn, beside `_CHANGE_STEPS`."""


def _has_all(value: Set, members: Sequence[bytes]) -> bool:
    for part in string_parts(members):
        for member in part:
            if not value.get(member):
                return False
    return True


def _add(call: Call, key: bytes, value: Set, members: Sequence[bytes]) -> int:
    """Adds members; returns how many are new."""
    if _has_all(value, members):
        return 0
    before = len(value)
    call.database.prepare_change(key, value)
    for part in string_parts(members):
        for member in part:
            value.add(member)
    call.database.update(key, value)
    return len(value) - before


def _remove(call: Call, key: bytes, value: Set, members: Sequence[bytes]) -> int:
    """Removes members; returns how many existed."""
    call.spend(_CHANGE_STEPS * len(members))
    pay_for_changes(call, value, len(members), total_length(members))
    if not has_any(value, members):
        return 0
    before = len(value)
    call.database.prepare_change(key, value)
    for part in string_parts(members):
        for member in part:
            value.pop(member)
    call.database.update(key, value)
    return before - len(value)


@_command(
    "SADD key member [member ...]",
    "write denyoom fast",
    "Adds members to a set. Answers how many of them are new.",
)
def sadd(call: Call, key: bytes, *members: bytes) -> Reply:
    value = call.collection(key, Set)
    length = checked_length(call, members)
    call.spend(_CHANGE_STEPS * len(members))
    pay_for_changes(call, value, len(members), length)
    check_additions(call, value, members, length)
    return _add(call, key, value, members)


@_command(
    "SREM key member [member ...]",
    "write fast",
    "Removes members of a set, and the key with the last one. Answers how many existed.",
)
def srem(call: Call, key: bytes, *members: bytes) -> Reply:
    return _remove(call, key, call.collection(key, Set), members)


@_command(
    "SMOVE source destination member",
    "write fast",
    "Moves a member to another set. Answers 1, or 0 if the source does not have it.",
    keys="rw w",
)
def smove(call: Call, source: bytes, destination: bytes, member: bytes) -> Reply:
    origin = call.collection(source, Set)
    if not len(origin):
        return 0
    target = call.collection(destination, Set)
    if not origin.get(member):
        return 0
    if source != destination:
        call.spend_from_level_7(_CHANGE_STEPS)
        pay_for_changes(call, target, 1, len(member))
        _remove(call, source, origin, [member])
        _add(call, destination, target, [member])
    return 1


@_command(
    "SPOP key [count]",
    "write fast",
    "Removes a random member, or up to `count` of them, and answers with them.",
    keys="rw",
)
def spop(call: Call, key: bytes, *counts: bytes) -> Reply:
    if len(counts) > 1:
        raise syntax_error()
    count = parse_count(counts[0]) if counts else 1
    value = call.collection(key, Set)
    members = checked(call, random_members(call, value, count))
    if 0 < len(value) <= count:
        call.database.delete(key)
    else:
        call.spend_from_level_7(_RANKED_STEPS * len(members))
        _remove(call, key, value, members)
    if counts:
        return Shaped(Shape.SET, members)
    return members[0] if members else None


@_command("SCARD key", "readonly fast", "How many members a set has.", keys="-")
def scard(call: Call, key: bytes) -> Reply:
    return len(call.collection(key, Set))


@_command("SISMEMBER key member", "readonly fast", "1 if a set has a member, else 0.", keys="-")
def sismember(call: Call, key: bytes, member: bytes) -> Reply:
    return 1 if call.collection(key, Set).get(member) else 0


@_command(
    "SMISMEMBER key member [member ...]",
    "readonly fast",
    "For each member 1 if the set has it, else 0.",
)
def smismember(call: Call, key: bytes, *members: bytes) -> Reply:
    value = call.collection(key, Set)
    call.spend((LOOKUP_STEPS + REPLY_STEPS) * len(members))
    found: list[int] = []
    for part in string_parts(members):
        found += [1 if value.get(member) else 0 for member in part]
    return found


@_command("SMEMBERS key", "readonly", "All members of a set.")
def smembers(call: Call, key: bytes) -> Reply:
    return Shaped(Shape.SET, checked(call, all_members(call, call.collection(key, Set))))


@_command(
    "SRANDMEMBER key [count]",
    "readonly",
    "A random member, or up to `count` distinct ones. With a negative count, members may repeat.",
)
def srandmember(call: Call, key: bytes, *counts: bytes) -> Reply:
    if not counts:
        return random_member(call, call.collection(key, Set))
    if len(counts) > 1:
        raise syntax_error()
    count = parse_signed_count(counts[0])
    return checked(call, random_members(call, call.collection(key, Set), count))


@_command(
    "SSCAN key cursor [MATCH pattern] [COUNT count]",
    "readonly",
    "Goes through the members of a set, as `SCAN` goes through keys.",
    is_slow=True,
)
def sscan(call: Call, key: bytes, *arguments: bytes) -> Reply:
    return scan_members(call, key, Set, arguments)
