"""Executes `RESTORE` in the log format that `plain` describes. All arguments are untrusted."""

import math
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from quorate.kv.commands.dumps import plain
from quorate.kv.commands.dumps.stream_items import add_item, check_item
from quorate.kv.commands.hashes.field_expiry import LATEST_FIELD_DEADLINE_MS
from quorate.kv.commands.members import check_replacement, checked_length, pay_for_changes
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import Value
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.replies import OK, Reply
from quorate.rdb.values import PART_MEMBERS
from quorate.slices import pause_point

RESTORING = Family("generic")

_USAGE_OPTIONS: Final = frozenset({b"IDLETIME", b"FREQ"})
"""These options are mutually exclusive."""
_MAX_FREQUENCY: Final = 255
_KEY_STEPS: Final = 40
_ELEMENT_STEPS: Final = 2
_MEMBER_STEPS: Final = 8
_SCORED_STEPS: Final = 20
"""The cost per sorted set member, and per field deadline (which is stored in a sorted set)."""


def _bad_data() -> RefusedError:
    return RefusedError("Bad data format")


@RESTORING.command(
    "RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
    "write denyoom noscript @dangerous",
    "Creates a key from a `DUMP` payload of Quorate, Redis or Valkey. `ttl` is in milliseconds, "
    "or 0 for none. IDLETIME and FREQ have no effect. Returns OK.",
    level=7,
    is_raw=True,
    has_payload=True,
)
def restore(context: Context, key: bytes, ttl: bytes, kind: bytes, *rest: bytes) -> Reply:
    count = parse_integer(rest[0]) if rest else -1
    if not 0 <= count < len(rest):
        raise _bad_data()
    replaces, is_absolute = parse_restore_options(rest[1 + count :])
    database = context.database
    if not replaces and database.size_of(key) is not None:
        raise RefusedError("Target key name already exists.", code="BUSYKEY")
    deadline_ms = restored_deadline(context, parse_integer(ttl), is_absolute=is_absolute)
    if kind == plain.Defect.FOOTER:
        raise RefusedError("DUMP payload version or checksum are wrong")
    context.spend(_KEY_STEPS)
    value = _value(context, key, kind, rest[1 : 1 + count])
    if value is None or (deadline_ms is not None and deadline_ms <= context.time_ms):
        _discard(value)
        context.delete(key)
        return OK
    if replaces:
        database.delete(key)  # so that the key counts as new, as in Redis
    database.set(key, value, deadline_ms)
    context.notify(EventClass.GENERIC, b"restore", key)
    return OK


def parse_restore_options(options: Sequence[bytes]) -> tuple[bool, bool]:
    """Returns whether `REPLACE` and `ABSTTL` are given."""
    given: set[bytes] = set()
    words = iter(options)
    for word in words:
        pause_point()
        name = word.upper()
        given.add(name)
        if name in (b"REPLACE", b"ABSTTL"):
            continue
        argument = next(words, None)
        if name not in _USAGE_OPTIONS or argument is None or given >= _USAGE_OPTIONS:
            raise syntax_error()
        number = parse_integer(argument)
        if name == b"IDLETIME" and number < 0:
            raise RefusedError("Invalid IDLETIME value, must be >= 0")
        if name == b"FREQ" and not 0 <= number <= _MAX_FREQUENCY:
            raise RefusedError(f"Invalid FREQ value, must be >= 0 and <= {_MAX_FREQUENCY}")
    return b"REPLACE" in given, b"ABSTTL" in given


def restored_deadline(context: Context, ttl_ms: int, *, is_absolute: bool) -> int | None:
    if ttl_ms < 0:
        raise RefusedError("Invalid TTL value, must be >= 0")
    if ttl_ms == 0:
        return None
    if is_absolute:
        return context.keyspace.clock.time_of(ttl_ms)
    if ttl_ms > MAX_INTEGER - context.time_ms:
        raise RefusedError("invalid expire time in 'restore' command")
    return context.time_ms + ttl_ms


def _value(context: Context, key: bytes, kind: bytes, parts: Sequence[bytes]) -> Value | None:
    """Returns the value; None for a hash whose fields have all expired."""
    if kind == plain.STRING and len(parts) == 1:
        check_replacement(context, key, checked_length(context, parts))
        return parts[0]
    if kind == plain.LIST:
        return _built(context, key, parts, List(), _add_elements)
    if kind == plain.SET:
        return _built(context, key, parts, Set(), _add_members)
    if kind == plain.SORTED_SET:
        return _built(context, key, parts, SortedSet(), _add_scored)
    if kind == plain.HASH:
        fields = _built(context, key, parts, Hash(), _add_fields)
        return fields if len(fields) else None
    if kind == plain.STREAM:
        return _built(context, key, parts, Stream(), _add_items)
    raise _bad_data()


def _built[CollectionT: Collection](
    context: Context,
    key: bytes,
    parts: Sequence[bytes],
    collection: CollectionT,
    add: Callable[[Context, CollectionT, bytes], int],
) -> CollectionT:
    """Fills a new collection. `add` returns the number of members in a part."""
    collection.level = context.level
    try:
        if not parts:
            raise _bad_data()
        for part in parts:
            try:
                count = add(context, collection, part)
            except msgspec.DecodeError:
                count = 0
            if not count:
                raise _bad_data()
            check_replacement(context, key, collection.size)
    except RefusedError:
        _discard(collection)
        raise
    return collection


def _discard(value: Value | None) -> None:
    while isinstance(value, Collection) and value.free(PART_MEMBERS):
        pause_point()


def _add_elements(context: Context, elements: List, part: bytes) -> int:
    new = plain.decode_strings(part)
    context.spend(_ELEMENT_STEPS * len(new))
    checked_length(context, new)
    elements.push(new, is_left=False)
    return len(new)


def _add_members(context: Context, members: Set, part: bytes) -> int:
    new = plain.decode_strings(part)
    context.spend(_MEMBER_STEPS * len(new))
    pay_for_changes(context, members, len(new), checked_length(context, new))
    for member in new:
        if members.set(member, value=True) is not None:
            raise _bad_data()
    return len(new)


def _add_scored(context: Context, members: SortedSet, part: bytes) -> int:
    new = plain.decode_scored(part)
    context.spend(_SCORED_STEPS * len(new))
    pay_for_changes(context, members, len(new), checked_length(context, [name for name, _ in new]))
    for member, score in new:
        if math.isnan(score) or members.set(member, score) is not None:
            raise _bad_data()
    return len(new)


def _add_fields(context: Context, fields: Hash, part: bytes) -> int:
    new = plain.decode_fields(part)
    expiring = sum(date_ms is not None for _, _, date_ms in new)
    context.spend(_MEMBER_STEPS * len(new) + _SCORED_STEPS * expiring)
    checked_length(context, [value for _, value, _ in new])
    pay_for_changes(context, fields, len(new), checked_length(context, [each[0] for each in new]))
    for field, value, date_ms in new:
        if date_ms is not None and date_ms > LATEST_FIELD_DEADLINE_MS:
            raise RefusedError("invalid expire time of a field in 'restore' command")
        deadline_ms = None if date_ms is None else context.keyspace.clock.time_of(date_ms)
        if deadline_ms is None or deadline_ms > context.time_ms:
            if fields.set(field, value) is not None:
                raise _bad_data()
            if deadline_ms is not None:
                fields.set_deadline(field, deadline_ms)
    return len(new)


def _add_items(context: Context, stream: Stream, part: bytes) -> int:
    new = plain.decode_items(part)
    for item in new:
        check_item(context, stream, item)
        add_item(context, stream, item)
    return len(new)
