"""Commands that increment and decrement numbers stored as strings."""

from typing import Final

from quorate.kv.commands.strings.basic import check_room, string_in
from quorate.kv.commands.strings.long_double import (
    LONGEST_FLOAT,
    NOT_FINITE,
    add,
    format_float,
    is_infinity,
    parse_float,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.values import String
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import MAX_INTEGER, fits_64_bits
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply

COUNTERS = Family("string")
_DECIMAL = b"%d"  # with a literal format string, mypyc leaks 63-bit numbers
_LONGEST_INTEGER: Final = 20
_FLOAT_STEPS: Final = 300


def _beginning(string: String, longest: int) -> bytes:
    """Returns a number's text. If the string is too long, copies just enough to reject it."""
    if type(string) is bytes and len(string) <= longest:
        return string
    return bytes(string[: longest + 1])


def _add(context: Context, key: bytes, increment: int) -> int:
    database = context.database
    old = string_in(context, key)
    total = (0 if old is None else parse_integer(_beginning(old, _LONGEST_INTEGER))) + increment
    if not fits_64_bits(total):
        raise RefusedError("increment or decrement would overflow")
    if old is None:
        check_room(context, key, _LONGEST_INTEGER)
    database.set(key, _DECIMAL % total, None if old is None else database.deadline(key))
    context.notify(EventClass.STRING, b"incrby", key)
    return total


@COUNTERS.command(
    "INCR key",
    "write denyoom fast",
    "Increments the integer in a key (0 if missing) by 1. Returns the new value.",
    level=2,
    keys="rw",
)
def incr(context: Context, key: bytes) -> Reply:
    return _add(context, key, 1)


@COUNTERS.command(
    "DECR key",
    "write denyoom fast",
    "Decrements the integer in a key (0 if missing) by 1. Returns the new value.",
    level=2,
    keys="rw",
)
def decr(context: Context, key: bytes) -> Reply:
    return _add(context, key, -1)


@COUNTERS.command(
    "INCRBY key increment",
    "write denyoom fast",
    "Increments the integer in a key (0 if missing). Returns the new value.",
    level=2,
    keys="rw",
)
def incrby(context: Context, key: bytes, increment: int) -> Reply:
    return _add(context, key, increment)


@COUNTERS.command(
    "DECRBY key decrement",
    "write denyoom fast",
    "Decrements the integer in a key (0 if missing). Returns the new value.",
    level=2,
    keys="rw",
)
def decrby(context: Context, key: bytes, decrement: int) -> Reply:
    if decrement < -MAX_INTEGER:
        raise RefusedError("decrement would overflow")
    return _add(context, key, -decrement)


@COUNTERS.command(
    "INCRBYFLOAT key number",
    "write denyoom fast",
    "Increments the number in a key (0 if missing). Returns the sum, with up to 17 decimals.",
    level=2,
    keys="rw",
)
def incrbyfloat(context: Context, key: bytes, number: bytes) -> Reply:
    database = context.database
    old = string_in(context, key)
    context.spend(_FLOAT_STEPS)
    before = b"0" if old is None else _beginning(old, LONGEST_FLOAT)
    if context.level >= Since.CORRECTED_REPLIES and (is_infinity(before) or is_infinity(number)):
        for text in (before, number):
            if not is_infinity(text):
                parse_float(text)  # an invalid number is reported first
        raise RefusedError(NOT_FINITE)
    total = format_float(add(parse_float(before), parse_float(number)))
    check_room(context, key, len(total))
    database.set(key, total, None if old is None else database.deadline(key))
    context.notify(EventClass.STRING, b"incrbyfloat", key)
    return total
