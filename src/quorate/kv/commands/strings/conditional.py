"""Conditional string writes from Redis 8.4 and Valkey 9, used for locks and sessions."""

from functools import partial
from typing import Final

from quorate.kv.commands.strings.basic import (
    DEADLINE_STEPS,
    EXPIRY_SYNTAX,
    KEYS_PER_PART,
    LOOKUP_STEPS,
    deadline_of,
    prepare_strings,
    string_in,
)
from quorate.kv.commands.strings.comparisons import (
    COMPARISON_SYNTAX,
    COMPARISONS,
    digest_of,
    is_met,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.values import String
from quorate.kv.definitions.access import READ, WRITE, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import parse_at_least
from quorate.kv.definitions.syntax import Options, Syntax
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import Reply
from quorate.slices import in_parts

CONDITIONAL = Family("string")
_command = partial(CONDITIONAL.command, level=7)

_MSETEX_OPTIONS: Final = f"[NX | XX] [{EXPIRY_SYNTAX} | KEEPTTL]"
_OPTIONS_ALONE: Final = Syntax(f"MSETEX {_MSETEX_OPTIONS}")
_GREATEST_NUMKEYS: Final = 2**31 - 1


@_command(
    "DIGEST key",
    "readonly fast",
    "Returns a value's hash, for the IFDEQ and IFDNE conditions; nil if the key does not exist.",
    is_slow=True,
)
def digest(context: Context, key: bytes) -> Reply:
    value = string_in(context, key)
    return None if value is None else digest_of(context, value)


@_command(
    f"DELEX key [{COMPARISON_SYNTAX}]",
    "write fast",
    "Deletes a key. Options can require that its value matches (IFEQ) or differs (IFNE), or that "
    "its `DIGEST` matches (IFDEQ) or differs (IFDNE). Returns 1, or 0 if nothing was deleted.",
    is_raw=True,
    keys=lambda arguments: [(arguments[1], READ | WRITE if len(arguments) > 2 else WRITE)],
)
def delex(context: Context, key: bytes, *condition: bytes) -> Reply:
    if len(condition) not in {0, 2}:
        raise RefusedError("wrong number of arguments for 'delex' command")
    if not condition:
        return int(context.delete(key))
    value = context.database.get(key)
    if value is None:
        return 0
    if not isinstance(value, String):
        raise RefusedError("Key should be of string type if conditions are specified")
    comparison = condition[0][:6].upper().decode("latin-1")
    if comparison not in COMPARISONS:
        raise RefusedError("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return int(is_met(context, comparison, condition[1], value) and context.delete(key))


@_command(
    "DELIFEQ key value",
    "write fast",
    "Deletes a key only if it has this value. Returns 1, or 0 if nothing was deleted.",
    keys="rw",
)
def delifeq(context: Context, key: bytes, value: bytes) -> Reply:
    return int(string_in(context, key) == value and context.delete(key))


def _count_pairs(numkeys: bytes, following: int) -> int:
    count = parse_at_least(numkeys, 1, "invalid numkeys value")
    if count > _GREATEST_NUMKEYS:
        raise RefusedError("invalid numkeys value")
    if 2 * count > following:
        raise RefusedError("wrong number of key-value pairs")
    return count


def parse_msetex(numkeys: bytes, arguments: tuple[bytes, ...]) -> tuple[tuple[bytes, ...], Options]:
    """Returns the keys, each followed by its value, and the options."""
    end = 2 * _count_pairs(numkeys, len(arguments))
    return arguments[:end], _OPTIONS_ALONE.parse([b"MSETEX", *arguments[end:]])[1]


def _keys_of_msetex(arguments: list[bytes]) -> UsedKeys:
    try:
        end = 2 + 2 * _count_pairs(arguments[1], len(arguments) - 2)
    except RefusedError:
        return []  # the command rejects the call before it touches a key
    return [(key, WRITE) for part in in_parts(arguments[2:end:2]) for key in part]


@_command(
    f"MSETEX numkeys key value [key value ...] {_MSETEX_OPTIONS}",
    "write denyoom",
    "Sets several keys atomically, with a common TTL. NX requires that none of them exist, and XX "
    "that all do. Returns 1, or 0 if nothing was set.",
    is_raw=True,
    keys=_keys_of_msetex,
)
def msetex(context: Context, numkeys: bytes, *arguments: bytes) -> Reply:
    pairs, options = parse_msetex(numkeys, arguments)
    database, count = context.database, len(pairs) // 2
    deadline_ms, keeps = deadline_of(context, options, "msetex"), "KEEPTTL" in options
    context.spend((LOOKUP_STEPS + DEADLINE_STEPS) * count)
    if "NX" in options or "XX" in options:
        for keys in in_parts(pairs[::2], KEYS_PER_PART):
            if any((database.size_of(key) is None) == ("XX" in options) for key in keys):
                return 0
    prepare_strings(context, pairs, have_deadlines=keeps or deadline_ms is not None)
    for part in in_parts(pairs, 2 * KEYS_PER_PART):
        for position in range(0, len(part), 2):
            key = part[position]
            if keeps:
                deadline_ms = None if database.size_of(key) is None else database.deadline(key)
            database.set(key, part[position + 1], deadline_ms)
            context.notify(EventClass.STRING, b"set", key)
            if deadline_ms is not None and not keeps:
                context.notify(EventClass.GENERIC, b"expire", key)
    return 1
