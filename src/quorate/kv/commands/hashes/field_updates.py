"""`HGETDEL`, `HGETEX` and `HSETEX`: read or set hash fields and atomically expire or delete them.

The errors match Redis 8. `HSETEX` also supports Valkey 9's `NX` and `XX` options.
"""

from functools import partial
from typing import Final

from quorate.kv.commands.hashes.basic import free_if_expired, prepare_pairs, values_of
from quorate.kv.commands.hashes.field_expiry import (
    FIELDS_SYNTAX,
    check_deadline_room,
    each_name,
    origin_ms,
    parse_deadline,
    parse_fields,
    pay_for_deadlines,
)
from quorate.kv.commands.members import checked_length
from quorate.kv.commands.strings.basic import EXPIRY_SYNTAX
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.definitions.parsing import parse_at_least, syntax_error
from quorate.kv.errors import RefusedError, printable
from quorate.kv.parts import string_parts
from quorate.protocol.replies import Reply

FIELD_UPDATES = Family("hash")
_command = partial(FIELD_UPDATES.command, level=7, is_raw=True)

_TIMES: Final = {
    b"EX": (1000, False),
    b"PX": (1, False),
    b"EXAT": (1000, True),
    b"PXAT": (1, True),
}
"""The unit of each option in milliseconds, and whether it names a Unix time."""
_GREATEST_NUMFIELDS: Final = 2**31 - 1
_LONGEST_OPTION: Final = 8


class FieldCall:
    """The parsed arguments of `HGETEX` or `HSETEX` after the key. Options may follow the fields.

    Attributes:
        items: the fields; for `HSETEX`, each is followed by its value.
        expiry: the TTL option, in upper case; empty if there is none.
        deadline_ms: the deadline that this option sets, if any.
        field_condition: `FNX`, `FXX` or empty.
        key_condition: `NX`, `XX` or empty.
    """

    def __init__(self, context: Context, arguments: tuple[bytes, ...], *, sets: bool) -> None:
        self.items: tuple[bytes, ...] = ()
        self.expiry = self.field_condition = self.key_condition = b""
        self.deadline_ms: int | None = None
        self._sets = sets
        position = 0
        while position < len(arguments):
            option = arguments[position][:_LONGEST_OPTION].upper()
            if option == b"FIELDS":
                position = self._parse_items(arguments, position + 1)
            elif option in _TIMES:
                self._choose_expiry(option)
                self._parse_time(context, arguments, position + 1)
                position += 2
            else:
                self._parse_flag(option, arguments[position])
                position += 1
        if not self.items:
            raise RefusedError("missing FIELDS argument")
        # The other command's options are rejected last. Redis 8.8 rejects them at once.
        if self.expiry == (b"PERSIST" if sets else b"KEEPTTL") or (
            self.field_condition and not sets
        ):
            raise RefusedError("unknown argument")

    def _parse_items(self, arguments: tuple[bytes, ...], position: int) -> int:
        """Parses `numfields` and the items. Returns the position after them."""
        if self.items:
            raise RefusedError("FIELDS keyword specified multiple times")
        start = position + 1
        if start >= len(arguments):
            raise RefusedError("wrong number of arguments")
        count = parse_at_least(arguments[position], 1, "invalid number of fields")
        if count > _GREATEST_NUMFIELDS:
            raise RefusedError("invalid number of fields")
        end = start + (2 * count if self._sets else count)
        if end > len(arguments):
            raise RefusedError("wrong number of arguments")
        self.items = arguments[start:end]
        return end

    def _choose_expiry(self, option: bytes) -> None:
        if self.expiry:
            last = "KEEPTTL" if self._sets else "PERSIST"
            raise RefusedError(
                f"Only one of EX, PX, EXAT, PXAT or {last} arguments can be specified"
            )
        self.expiry = option

    def _parse_time(self, context: Context, arguments: tuple[bytes, ...], position: int) -> None:
        if position == len(arguments):
            raise RefusedError("missing expire time")
        unit_ms, is_date = _TIMES[self.expiry]
        start_ms = origin_ms(context) if is_date else context.time_ms
        name = "hsetex" if self._sets else "hgetex"
        self.deadline_ms = parse_deadline(context, name, arguments[position], start_ms, unit_ms)

    def _parse_flag(self, option: bytes, given: bytes) -> None:
        if option in {b"KEEPTTL", b"PERSIST"}:
            self._choose_expiry(option)
        elif option in {b"FNX", b"FXX"}:
            if self.field_condition:
                raise RefusedError("Only one of FXX or FNX arguments can be specified")
            self.field_condition = option
        elif self._sets and option in {b"NX", b"XX"}:
            if self.key_condition:
                raise syntax_error()
            self.key_condition = option
        else:
            raise RefusedError(f"unknown argument: {printable(given)}")


def _take(context: Context, key: bytes, fields: Hash, names: tuple[bytes, ...]) -> Reply:
    """Removes fields and returns their values. A repeated field is None the second time."""
    values = values_of(context, fields, names)
    pay_for_deadlines(context, fields, names)
    if values.count(None) < len(values):
        context.database.prepare_change(key, fields)
        for number, name in enumerate(each_name(names)):
            if values[number] is not None:
                values[number] = fields.pop(name)
        context.database.update(key, fields)
        context.notify_removal(EventClass.HASH, b"hdel", key, fields)
    return values


@_command(
    f"HGETDEL key {FIELDS_SYNTAX}",
    "write fast",
    "Removes fields and returns their values, with nil for missing fields.",
    keys="rw",
)
def hgetdel(context: Context, key: bytes, *arguments: bytes) -> Reply:
    fields = context.collection(key, Hash)
    return _take(context, key, fields, parse_fields(arguments))


@_command(
    f"HGETEX key [{EXPIRY_SYNTAX} | PERSIST] {FIELDS_SYNTAX}",
    "write fast",
    "Returns the values of fields, with nil for missing fields, and optionally changes their TTL.",
    keys="rw",
    returns=Returns.MEMBERS,
)
def hgetex(context: Context, key: bytes, *arguments: bytes) -> Reply:
    fields = context.collection(key, Hash)
    call = FieldCall(context, arguments, sets=False)
    names, deadline_ms = call.items, call.deadline_ms
    if deadline_ms is not None and deadline_ms <= context.time_ms:
        return _take(context, key, fields, names)
    values = values_of(context, fields, names)
    if not call.expiry:
        return values
    pay_for_deadlines(context, fields, names)
    if deadline_ms is not None:
        check_deadline_room(context, fields, names)
    changing = [
        name
        for number, name in enumerate(each_name(names))
        if values[number] is not None and (deadline_ms or fields.deadline(name))
    ]
    if changing:
        context.database.prepare_change(key, fields)
        for name in each_name(changing):
            fields.set_deadline(name, deadline_ms)
        context.database.update(key, fields)
        context.notify(EventClass.HASH, b"hexpire" if deadline_ms else b"hpersist", key)
    return values


def _may_set(context: Context, key: bytes, fields: Hash, call: FieldCall) -> bool:
    if call.key_condition and (context.database.size_of(key) is None) == (
        call.key_condition == b"XX"
    ):
        return False
    if not call.field_condition:
        return True
    now_ms, must_exist = context.keyspace.clock.now_ms, call.field_condition == b"FXX"
    names = each_name(call.items[::2])
    return not any((fields.value_at(name, now_ms) is None) == must_exist for name in names)


def _set_pairs(context: Context, key: bytes, fields: Hash, call: FieldCall) -> None:
    for part in string_parts(call.items):
        for position in range(0, len(part), 2):
            name = part[position]
            if fields.has_deadlines:
                free_if_expired(context, key, fields, name)
            fields.set(name, part[position + 1])
            if call.expiry != b"KEEPTTL":
                fields.set_deadline(name, call.deadline_ms)


@_command(
    f"HSETEX key [NX | XX] [FNX | FXX] [{EXPIRY_SYNTAX} | KEEPTTL] "
    "FIELDS numfields field value [field value ...]",
    "write denyoom fast",
    "Sets fields with a common TTL. FNX requires that none of the fields exist, and FXX that all "
    "do. NX requires that the key does not exist, and XX that it does. Returns 1, or 0 if nothing "
    "was set.",
)
def hsetex(context: Context, key: bytes, *arguments: bytes) -> Reply:
    call = FieldCall(context, arguments, sets=True)
    pairs, names, deadline_ms = call.items, call.items[::2], call.deadline_ms
    length = checked_length(context, pairs)
    fields = context.collection(key, Hash)
    pay_for_deadlines(context, fields, names)
    fields.select(names)
    if not _may_set(context, key, fields, call):
        return 0
    if deadline_ms is not None and deadline_ms <= context.time_ms:
        context.database.prepare_change(key, fields)
        for name in each_name(names):
            fields.pop(name)
        context.database.update(key, fields)
        context.notify(EventClass.HASH, b"hset", key)
        context.notify_removal(EventClass.HASH, b"hdel", key, fields)
        return 1
    deadline_bytes = SortedSet().size_for(len(names), total_length(names)) if deadline_ms else 0
    prepare_pairs(context, fields, pairs, length, deadline_bytes)
    context.database.prepare_change(key, fields)
    _set_pairs(context, key, fields, call)
    context.database.update(key, fields)
    context.notify(EventClass.HASH, b"hset", key)
    if deadline_ms is not None:
        context.notify(EventClass.HASH, b"hexpire", key)
    return 1
