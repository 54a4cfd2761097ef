"""The basic hash commands, which read, set, increment and delete fields."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.members import (
    LOOKUP_STEPS,
    REPLY_STEPS,
    all_members,
    checked,
    checked_length,
    lookup_steps,
    parse_random_count,
    pay_for_changes,
    random_member,
    random_members,
)
from quorate.kv.commands.scanning import scan_members
from quorate.kv.commands.strings.long_double import (
    NOT_FINITE,
    LongDouble,
    add,
    format_float,
    is_infinity,
    parse_float,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.parts import release, string_parts
from quorate.protocol.integers import fits_64_bits
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply, Shape, Shaped

HASHES = Family("hash")
_command = partial(HASHES.command, level=5, is_raw=True)

_CHANGE_STEPS: Final = 7
_DEADLINE_STEPS: Final = 15
"""The cost per field that is added to `_CHANGE_STEPS` if the hash has field deadlines."""
_FLOAT_STEPS: Final = 300
_SHORT_PAIRS_BYTES: Final = 512
"""Up to this total size, values are charged like field names. Separating them is not worth it."""


def _pay_for_fields(context: Context, fields: Hash, count: int, length: int) -> None:
    """Charges for setting or removing `count` fields whose names total `length` bytes."""
    steps = _CHANGE_STEPS + _DEADLINE_STEPS if fields.has_deadlines else _CHANGE_STEPS
    context.spend(steps * count)
    pay_for_changes(context, fields, count, length)


def prepare_pairs(
    context: Context, fields: Hash, pairs: Sequence[bytes], length: int, more_bytes: int = 0
) -> None:
    """Charges for setting field-value pairs that total `length` bytes.

    Rejects the command unless the pairs and `more_bytes` fit in memory.
    """
    count, name_bytes = len(pairs) // 2, length
    if length > _SHORT_PAIRS_BYTES:
        name_bytes = sum(total_length(part[::2]) for part in string_parts(pairs))
    _pay_for_fields(context, fields, count, name_bytes)
    growth = fields.size_for(count, length) + more_bytes
    if not context.keyspace.has_room_for(growth):
        growth = _growth(fields, pairs) + more_bytes
    context.check_growth(growth)


def _growth(fields: Hash, pairs: Sequence[bytes]) -> int:
    growth = 0
    for part in string_parts(pairs):
        for position in range(0, len(part), 2):
            field, value = part[position], part[position + 1]
            old = fields.get(field)
            if old is None:
                growth += fields.size_for(1, len(field) + len(value))
            else:
                growth += max(0, len(value) - len(old))
    return growth


def free_if_expired(context: Context, key: bytes, fields: Hash, field: bytes) -> None:
    """Frees a field that has expired, before it is set again."""
    is_absent = fields.value_at(field, context.keyspace.clock.now_ms) is None
    if is_absent and fields.pop(field) is not None:
        context.notify(EventClass.HASH, b"hexpired", key)


@HASHES.command(
    "HSET key field value [field value ...]",
    "write denyoom fast",
    "Sets fields of a hash. Returns the number of new fields.",
    level=2,
)
def hset(context: Context, key: bytes, *pairs: bytes) -> Reply:
    return _set_pairs(context, key, pairs)


def _set_pairs(context: Context, key: bytes, pairs: tuple[bytes, ...]) -> int:
    length = checked_length(context, pairs)
    fields = context.collection(key, Hash)
    fields.select(pairs, 2)
    prepare_pairs(context, fields, pairs, length)
    context.database.prepare_change(key, fields)
    added = 0
    for part in string_parts(pairs):
        for position in range(0, len(part), 2):
            field = part[position]
            if fields.has_deadlines:
                free_if_expired(context, key, fields, field)
                fields.set_deadline(field, None)
            added += fields.set(field, part[position + 1]) is None
    context.database.update(key, fields)
    context.notify(EventClass.HASH, b"hset", key)
    return added


@HASHES.command("HGET key field", "readonly fast", "Returns a field's value, or nil.", level=2)
def hget(context: Context, key: bytes, field: bytes) -> Reply:
    return context.collection(key, Hash).value_at(field, context.keyspace.clock.now_ms)


@HASHES.command(
    "HMGET key field [field ...]",
    "readonly fast",
    "Returns the values of several fields, with nil for missing fields.",
    level=2,
)
def hmget(context: Context, key: bytes, *fields: bytes) -> Reply:
    return values_of(context, context.collection(key, Hash), fields)


def values_of(context: Context, of_key: Hash, fields: Sequence[bytes]) -> list[bytes | None]:
    """Returns each field's value or None. Rejects the command if the reply would be too large."""
    now_ms = context.keyspace.clock.now_ms
    context.spend((LOOKUP_STEPS + REPLY_STEPS) * len(fields))
    of_key.select(fields)
    values: list[bytes | None] = []
    length = 0
    for part in string_parts(fields):
        for field in part:
            value = of_key.value_at(field, now_ms)
            values.append(value)
            length += 0 if value is None else len(value)
    context.check_reply(length)
    return values


@HASHES.command(
    "HEXISTS key field", "readonly fast", "Returns 1 if a field exists, else 0.", level=2, keys="-"
)
def hexists(context: Context, key: bytes, field: bytes) -> Reply:
    return int(hget(context, key, field) is not None)


@HASHES.command(
    "HLEN key", "readonly fast", "Returns the number of fields in a hash.", level=2, keys="-"
)
def hlen(context: Context, key: bytes) -> Reply:
    fields = context.collection(key, Hash)
    return len(fields) - fields.expired_at(context.keyspace.clock.now_ms)


@HASHES.command(
    "HDEL key field [field ...]",
    "write fast",
    "Removes fields from a hash, and deletes the key if none remain. Returns the number removed.",
    level=2,
)
def hdel(context: Context, key: bytes, *names: bytes) -> Reply:
    fields, now_ms = context.collection(key, Hash), context.keyspace.clock.now_ms
    if not len(fields):
        return 0
    _pay_for_fields(context, fields, len(names), total_length(names))
    fields.select(names)
    if is_change := context.level < Since.UNCHANGED_KEYS:
        context.database.prepare_change(key, fields)
    before = len(fields)
    for part in string_parts(names):
        for field in part:
            if fields.value_at(field, now_ms) is not None:
                if not is_change:
                    context.database.prepare_change(key, fields)
                    is_change = True
                fields.pop(field)
    if is_change:
        context.database.update(key, fields)
    if len(fields) < before:
        context.notify_removal(EventClass.HASH, b"hdel", key, fields)
    return before - len(fields)


@HASHES.command(
    "HMSET key field value [field value ...]",
    "write denyoom fast",
    "Like `HSET`, but returns OK.",
    level=5,
)
def hmset(context: Context, key: bytes, *pairs: bytes) -> Reply:
    _set_pairs(context, key, pairs)
    return OK


@_command(
    "HSTRLEN key field", "readonly fast", "Returns the length of a field's value, or 0.", keys="-"
)
def hstrlen(context: Context, key: bytes, field: bytes) -> Reply:
    return len(context.collection(key, Hash).value_at(field, context.keyspace.clock.now_ms) or b"")


# ---------------------------------------------------------------------- changes of one field


def _store(
    context: Context, key: bytes, fields: Hash, field: bytes, value: bytes, event: bytes
) -> None:
    """Sets a field. An existing field keeps its time to live."""
    pair = [field, value]
    prepare_pairs(context, fields, pair, checked_length(context, pair))
    context.database.prepare_change(key, fields)
    if fields.has_deadlines:
        free_if_expired(context, key, fields, field)
    fields.set(field, value)
    context.database.update(key, fields)
    context.notify(EventClass.HASH, event, key)


@_command(
    "HSETNX key field value",
    "write denyoom fast",
    "Sets a field only if it does not exist. Returns 1, or 0 if it exists.",
)
def hsetnx(context: Context, key: bytes, field: bytes, value: bytes) -> Reply:
    fields = context.collection(key, Hash)
    if fields.value_at(field, context.keyspace.clock.now_ms) is not None:
        return 0
    _store(context, key, fields, field, value, b"hset")
    return 1


@_command(
    "HINCRBY key field increment",
    "write denyoom fast",
    "Increments the integer in a field (0 if missing). Returns the new value.",
    keys="rw",
)
def hincrby(context: Context, key: bytes, field: bytes, increment: bytes) -> Reply:
    total = parse_integer(increment)
    fields = context.collection(key, Hash)
    old = fields.value_at(field, context.keyspace.clock.now_ms)
    try:
        total += 0 if old is None else parse_integer(old)
    except RefusedError:
        raise RefusedError("hash value is not an integer") from None
    if not fits_64_bits(total):
        raise RefusedError("increment or decrement would overflow")
    _store(context, key, fields, field, str(total).encode(), b"hincrby")
    return total


def _parse_finite(text: bytes, *, if_infinite: str, if_invalid: str) -> LongDouble:
    try:
        return parse_float(text)
    except RefusedError:
        raise RefusedError(if_infinite if is_infinity(text) else if_invalid) from None


@_command(
    "HINCRBYFLOAT key field number",
    "write denyoom fast",
    "Increments the number in a field (0 if missing). Returns the sum, with up to 17 decimals.",
    keys="rw",
)
def hincrbyfloat(context: Context, key: bytes, field: bytes, number: bytes) -> Reply:
    context.spend(_FLOAT_STEPS)
    increment = _parse_finite(
        number, if_infinite="value is NaN or Infinity", if_invalid="value is not a valid float"
    )
    fields = context.collection(key, Hash)
    old = fields.value_at(field, context.keyspace.clock.now_ms)
    before = _parse_finite(
        b"0" if old is None else old,
        if_infinite=NOT_FINITE,
        if_invalid="hash value is not a float",
    )
    total = format_float(add(before, increment))
    context.check_reply(len(total))
    _store(context, key, fields, field, total, b"hincrbyfloat")
    return total


# ---------------------------------------------------------------------- many fields


def _values(context: Context, fields: Hash, names: list[bytes], *, has_names: bool) -> list[bytes]:
    """Returns the values of fields, each after its name if `has_names`. Consumes `names`."""
    context.spend_always(lookup_steps(names) + REPLY_STEPS * len(names))
    fields.select(names)  # a packed hash would copy a value each time that it is repeated
    arguments: list[bytes] = []
    for part in string_parts(names):
        for name in part:
            if has_names:
                arguments.append(name)
            arguments.append(fields.get(name) or b"")
    release(names)
    return checked(context, arguments)


def _all_values(context: Context, key: bytes, *, has_names: bool) -> list[bytes]:
    fields = context.collection(key, Hash)
    if not fields.is_temporary or fields.expired_at(context.keyspace.clock.now_ms):
        return _values(context, fields, all_members(context, fields), has_names=has_names)
    context.spend(2 * REPLY_STEPS * len(fields))
    return checked(context, fields.pairs() if has_names else fields.pairs()[1::2])


@_command("HGETALL key", "readonly", "Returns all fields and values of a hash.")
def hgetall(context: Context, key: bytes) -> Reply:
    return Shaped(Shape.MAP, _all_values(context, key, has_names=True))


@_command("HKEYS key", "readonly", "Returns all field names of a hash.")
def hkeys(context: Context, key: bytes) -> Reply:
    return checked(context, all_members(context, context.collection(key, Hash)))


@_command("HVALS key", "readonly", "Returns all values of a hash, in the order of `HKEYS`.")
def hvals(context: Context, key: bytes) -> Reply:
    return _all_values(context, key, has_names=False)


@_command(
    "HRANDFIELD key [count [WITHVALUES]]",
    "readonly",
    "Returns a random field, or up to `count` distinct fields. A negative count allows repeats.",
)
def hrandfield(context: Context, key: bytes, *arguments: bytes) -> Reply:
    if not arguments:
        return random_member(context, context.collection(key, Hash))
    count, has_values = parse_random_count(arguments, b"WITHVALUES")
    fields = context.collection(key, Hash)
    names = checked(context, random_members(context, fields, count))
    return (
        Shaped(Shape.PAIRS, _values(context, fields, names, has_names=True))
        if has_values
        else names
    )


@_command(
    "HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
    "readonly",
    "Iterates over a hash's fields and values with a cursor, like `SCAN`.",
    is_slow=True,
)
def hscan(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return scan_members(context, key, Hash, arguments, lambda value: value)
