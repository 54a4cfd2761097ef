"""Commands that read or change the TTL of hash fields. Each returns one number per field."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Final

from quorate.kv.commands.members import check_additions, pay_for_changes
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.packed import DEADLINE_BYTES
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import parse_at_least
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.parts import string_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply

FIELD_EXPIRY = Family("hash")
_command = partial(FIELD_EXPIRY.command, level=5, is_raw=True)

FIELDS_SYNTAX: Final = "FIELDS numfields field [field ...]"
_IF_FIELDS: Final = f"[NX | XX | GT | LT] {FIELDS_SYNTAX}"
FIELD_CONDITIONS: Final = frozenset([b"NX", b"XX", b"GT", b"LT"])
LATEST_FIELD_DEADLINE_MS: Final = 2**46 - 1
_SECOND_MS: Final = 1000
_READ_STEPS: Final = 8
_CHANGE_STEPS: Final = 20

_NO_FIELD: Final = -2
NO_DEADLINE: Final = -1
_UNCHANGED: Final = 0
_CHANGED: Final = 1
_REMOVED: Final = 2


def parse_fields(
    arguments: tuple[bytes, ...], wrong_number: str = "Number of fields must be a positive integer"
) -> tuple[bytes, ...]:
    if arguments[0].upper() != b"FIELDS":
        raise RefusedError("Mandatory argument FIELDS is missing or not at the right position")
    if parse_at_least(arguments[1], 1, wrong_number) != len(arguments) - 2:
        raise RefusedError("The `numfields` parameter must match the number of arguments")
    return arguments[2:]


def each_name(names: Sequence[bytes]) -> Iterator[bytes]:
    """Iterates over the names, with pause points."""
    return chain.from_iterable(string_parts(names))


def pay_for_deadlines(context: Context, fields: Hash, names: tuple[bytes, ...]) -> None:
    context.spend_always(_CHANGE_STEPS * len(names))
    pay_for_changes(context, fields, len(names), total_length(names))


def _deadline(context: Context, fields: Hash, field: bytes) -> int:
    """Returns when a field expires, or `NO_DEADLINE`, or `_NO_FIELD`."""
    deadline_ms = fields.deadline(field)
    if deadline_ms is None:
        return _NO_FIELD if fields.get(field) is None else NO_DEADLINE
    return deadline_ms if deadline_ms > context.keyspace.clock.now_ms else _NO_FIELD


def origin_ms(context: Context) -> int:
    """Returns the time of `Clock` that corresponds to Unix time 0."""
    return -context.keyspace.clock.shift_ms


def _times(
    context: Context, key: bytes, arguments: tuple[bytes, ...], start_ms: int, unit_ms: int
) -> Reply:
    """Returns each field's expiry time relative to `start_ms`, rounded up to `unit_ms`."""
    fields, names = context.collection(key, Hash), parse_fields(arguments)
    context.spend_always(_READ_STEPS * len(names))
    fields.select(names)
    return [
        each if each < 0 else max(0, each - start_ms + unit_ms - 1) // unit_ms
        for each in map(partial(_deadline, context, fields), each_name(names))
    ]


@_command(
    f"HTTL key {FIELDS_SYNTAX}",
    "readonly fast",
    "Returns each field's TTL in seconds; -1 if it has none, -2 if the field does not exist.",
)
def httl(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _times(context, key, arguments, context.time_ms, _SECOND_MS)


@_command(f"HPTTL key {FIELDS_SYNTAX}", "readonly fast", "Like `HTTL`, in milliseconds.")
def hpttl(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _times(context, key, arguments, context.time_ms, 1)


@_command(
    f"HEXPIRETIME key {FIELDS_SYNTAX}",
    "readonly fast",
    "Returns each field's expiry as a Unix time in seconds; -1 and -2 as for `HTTL`.",
)
def hexpiretime(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _times(context, key, arguments, origin_ms(context), _SECOND_MS)


@_command(
    f"HPEXPIRETIME key {FIELDS_SYNTAX}", "readonly fast", "Like `HEXPIRETIME`, in milliseconds."
)
def hpexpiretime(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _times(context, key, arguments, origin_ms(context), 1)


def is_met(condition: bytes, old_ms: int, new_ms: int) -> bool:
    if old_ms == NO_DEADLINE:  # later than any time
        return condition not in {b"XX", b"GT"}
    if condition == b"GT":
        return new_ms > old_ms
    return new_ms < old_ms if condition == b"LT" else condition != b"NX"


def check_deadline_room(context: Context, fields: Hash, names: tuple[bytes, ...]) -> None:
    """Rejects the command if deadlines for these fields would not fit in memory."""
    if fields.is_temporary and context.level >= Since.PACKED_DEADLINES:
        if not fields.has_deadlines:
            context.check_conversion(DEADLINE_BYTES * (len(fields) + 1))
        return
    context.check_unpacking(fields)
    if context.keyspace.max_memory:
        existing = [name for name in each_name(names) if fields.get(name) is not None]
        check_additions(context, fields.deadlines or SortedSet(), existing, total_length(existing))


def parse_deadline(context: Context, command: str, time: bytes, start_ms: int, unit_ms: int) -> int:
    """Parses `time` as a number of `unit_ms` after `start_ms`, and returns that deadline."""
    deadline_ms = start_ms + parse_integer(time) * unit_ms
    if deadline_ms < start_ms:
        raise RefusedError("invalid expire time, must be >= 0")
    if deadline_ms - origin_ms(context) > LATEST_FIELD_DEADLINE_MS:
        raise RefusedError(f"invalid expire time in '{command}' command")
    return deadline_ms


def _expire(
    context: Context, command: str, arguments: tuple[bytes, ...], start_ms: int, unit_ms: int
) -> Reply:
    """Sets field deadlines relative to `start_ms`. The arguments start with the key."""
    key = arguments[0]
    fields = context.collection(key, Hash)
    deadline_ms = parse_deadline(context, command, arguments[1], start_ms, unit_ms)
    condition = arguments[2].upper()
    rest = arguments[3:] if condition in FIELD_CONDITIONS else arguments[2:]
    names = parse_fields(rest, "Parameter `numFields` should be greater than 0")
    pay_for_deadlines(context, fields, names)
    if deadline_ms > context.time_ms:
        check_deadline_room(context, fields, names)
    else:
        fields.select(names)
    results: list[int] = []
    has_changed = False
    for name in each_name(names):
        old_ms = _deadline(context, fields, name)
        if old_ms == _NO_FIELD or not is_met(condition, old_ms, deadline_ms):
            results.append(_NO_FIELD if old_ms == _NO_FIELD else _UNCHANGED)
            continue
        if not has_changed:
            context.database.prepare_change(key, fields)
            has_changed = True
        if deadline_ms > context.time_ms:
            fields.set_deadline(name, deadline_ms)
            results.append(_CHANGED)
        else:
            fields.pop(name)
            results.append(_REMOVED)
    if has_changed:
        context.database.update(key, fields)
        event = b"hexpire" if deadline_ms > context.time_ms else b"hdel"
        context.notify_removal(EventClass.HASH, event, key, fields)
    return results


@_command(
    f"HEXPIRE key seconds {_IF_FIELDS}",
    "write denyoom fast",
    "Sets the TTL of fields, with the same conditions as `EXPIRE`. For each field, returns 1 if "
    "the TTL was set, 2 if the field was deleted immediately, 0 if the condition is not met, or "
    "-2 if the field does not exist.",
)
def hexpire(context: Context, *arguments: bytes) -> Reply:
    return _expire(context, "hexpire", arguments, context.time_ms, _SECOND_MS)


@_command(
    f"HPEXPIRE key milliseconds {_IF_FIELDS}",
    "write denyoom fast",
    "Like `HEXPIRE`, in milliseconds.",
)
def hpexpire(context: Context, *arguments: bytes) -> Reply:
    return _expire(context, "hpexpire", arguments, context.time_ms, 1)


@_command(
    f"HEXPIREAT key unix-time-seconds {_IF_FIELDS}",
    "write denyoom fast",
    "Like `HEXPIRE`, but takes a Unix time in seconds.",
)
def hexpireat(context: Context, *arguments: bytes) -> Reply:
    return _expire(context, "hexpireat", arguments, origin_ms(context), _SECOND_MS)


@_command(
    f"HPEXPIREAT key unix-time-milliseconds {_IF_FIELDS}",
    "write denyoom fast",
    "Like `HEXPIRE`, but takes a Unix time in milliseconds.",
)
def hpexpireat(context: Context, *arguments: bytes) -> Reply:
    return _expire(context, "hpexpireat", arguments, origin_ms(context), 1)


@_command(
    f"HPERSIST key {FIELDS_SYNTAX}",
    "write fast",
    "Removes the TTL of fields. Returns 1 for each field, or -1 and -2 as for `HTTL`.",
)
def hpersist(context: Context, key: bytes, *arguments: bytes) -> Reply:
    fields, names = context.collection(key, Hash), parse_fields(arguments)
    pay_for_deadlines(context, fields, names)
    fields.select(names)
    if all(_deadline(context, fields, name) < 0 for name in each_name(names)):
        return [_deadline(context, fields, name) for name in each_name(names)]
    context.database.prepare_change(key, fields)
    results: list[int] = []
    for name in each_name(names):
        old_ms = _deadline(context, fields, name)
        if old_ms > 0:
            fields.set_deadline(name, None)
        results.append(_CHANGED if old_ms > 0 else old_ms)
    context.database.update(key, fields)
    context.notify(EventClass.HASH, b"hpersist", key)
    return results
