"""The basic string commands, such as `GET`, `SET` and `APPEND`, and helpers for the others."""

from collections.abc import Sequence
from typing import Final, cast

from quorate.kv.commands.members import check_replacement
from quorate.kv.commands.strings.comparisons import COMPARISON_SYNTAX, COMPARISONS, is_met
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.packing import KEY_BYTES, deadline_bytes
from quorate.kv.data.values import Growing, String, copy_string, frozen, wrong_type
from quorate.kv.definitions.access import READ, WRITE, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.definitions.syntax import Options, parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.integers import fits_64_bits
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply
from quorate.slices import in_parts, pause_point

STRINGS = Family("string")

EXPIRY_SYNTAX = (
    "EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds"
)
_EXPIRY_OPTIONS: Final = {
    "EX": (1000, False),
    "PX": (1, False),
    "EXAT": (1000, True),
    "PXAT": (1, True),
}
"""The unit of each option in milliseconds, and whether it takes a Unix time."""

KEYS_PER_PART: Final = 64
"""Keys between two pause points. A key may be long, or hold a thousand members to be freed."""
LOOKUP_STEPS: Final = 6
UNPACK_STEPS: Final = 30
"""The cost of inspecting a key that holds a collection, which may be packed."""
CHANGE_STEPS: Final = 12
"""The cost per key of setting or deleting several keys."""
DEADLINE_STEPS: Final = 25


def string_in(context: Context, key: bytes) -> String | None:
    """Returns the string in a key, or None if it does not exist."""
    value = context.database.get(key)
    if value is None or type(value) is bytes or type(value) is Growing:  # quicker than `isinstance`
        return value
    raise wrong_type()


def _pause_at(number: int) -> None:
    """Pauses a loop over keys now and then. For a few keys it is cheaper than `in_parts`."""
    if number % KEYS_PER_PART == KEYS_PER_PART - 1:
        pause_point()


def strings_in(context: Context, keys: Sequence[bytes], *, is_strict: bool) -> list[String | None]:
    """Returns the string in each key, or None. Another type is an error if `is_strict`."""
    context.spend(LOOKUP_STEPS * len(keys))
    strings: list[String | None] = []
    for number, key in enumerate(keys):
        _pause_at(number)
        value = context.database.get(key)
        if value is None or isinstance(value, String):
            strings.append(value)
        elif is_strict:
            raise wrong_type()
        else:
            context.spend(UNPACK_STEPS)
            strings.append(None)
    return strings


def length_of(strings: Sequence[String | None]) -> int:
    """Returns the total length of these strings."""
    length = 0
    for number, string in enumerate(strings):
        _pause_at(number)
        if string is not None:
            length += len(string)
    return length


def as_reply(context: Context, strings: list[String | None]) -> list[bytes | None]:
    """Returns the strings as bytes. Rejects the command if the reply would be too large."""
    length = length_of(strings)
    context.check_reply(length)
    context.spend(length // COPIED_PER_STEP)
    reply: list[bytes | None] = []
    for number, string in enumerate(strings):
        _pause_at(number)
        reply.append(string if string is None or type(string) is bytes else copy_string(string))
    return reply


def check_room(context: Context, key: bytes, length: int) -> None:
    """Rejects the command if a string of this length would not fit at the key (`check_growth`)."""
    size = KEY_BYTES + len(key) + length
    if not context.keyspace.has_room_for(size):  # rare, so most writes save a lookup
        check_replacement(context, key, size)


def lengthened(
    context: Context, key: bytes, old: String | None, length: int, parts: list[tuple[int, int]]
) -> Growing:
    """Calls `Database.growing`, after charging for the zeros that it appends to the old string.

    `growing` may first copy the string, on some nodes but not on others. That happens once per
    string and snapshot, and is not charged. Otherwise each `SETBIT` would cost as much as copying
    the whole string.
    """
    added = length - (0 if old is None else len(old))
    if added > 0:
        context.spend(added // COPIED_PER_STEP)
        check_room(context, key, length)
    return context.database.growing(key, length, parts)


def _set(
    context: Context,
    key: bytes,
    value: bytes,
    deadline_ms: int | None = None,
    *,
    is_deadline_kept: bool = False,
) -> Reply:
    if len(value) > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    if deadline_ms is not None:
        context.spend(DEADLINE_STEPS)
    check_room(context, key, len(value))
    context.database.set(key, value, deadline_ms)
    context.notify(EventClass.STRING, b"set", key)
    if deadline_ms is not None and not is_deadline_kept:
        context.notify(EventClass.GENERIC, b"expire", key)
    return OK


@STRINGS.command(
    "GET key", "readonly fast", "Returns the value of a key, or nil.", returns=Returns.VALUES
)
def get(context: Context, key: bytes) -> Reply:
    value = string_in(context, key)
    if value is None:
        return None
    if context.level >= Since.REPLY_LIMIT:
        context.check_reply(len(value))
    return value if type(value) is bytes else copy_string(value)


@STRINGS.command(
    "MGET key [key ...]",
    "readonly fast",
    "Reads several keys atomically. Returns nil for a key that is missing or is not a string.",
    returns=Returns.VALUES,
)
def mget(context: Context, *keys: bytes) -> Reply:
    return as_reply(context, strings_in(context, keys, is_strict=False))


@STRINGS.command(
    "STRLEN key",
    "readonly fast",
    "Returns the length of a value in bytes; 0 if the key does not exist.",
    keys="-",
)
def strlen(context: Context, key: bytes) -> Reply:
    return len(string_in(context, key) or b"")


def _key_of_set(arguments: list[bytes]) -> UsedKeys:
    for number in range(3, len(arguments)):
        _pause_at(number)  # options may repeat
        if arguments[number][:5].upper() in {b"GET", b"IFEQ"}:
            return [(arguments[1], READ | WRITE)]
    return [(arguments[1], WRITE)]


@STRINGS.command(
    f"SET key value [NX | XX | {COMPARISON_SYNTAX}] [GET] [{EXPIRY_SYNTAX} | KEEPTTL]",
    "write denyoom",
    "Sets the value of a key. Options can require that the key is missing (NX) or exists (XX), "
    "that its value matches (IFEQ) or differs (IFNE), or that its `DIGEST` matches (IFDEQ) or "
    "differs (IFDNE). The last three need level 7. Returns OK, or nil if the key was not set. "
    "With GET, returns the old value.",
    earlier_syntax=(
        Since.SET_COMPARISONS,
        f"SET key value [NX | XX | IFEQ comparison-value] [GET] [{EXPIRY_SYNTAX} | KEEPTTL]",
    ),
    returns=Returns.OLD_VALUE_WITH_GET,
    keys=_key_of_set,
)
def set_(context: Context, key: bytes, value: bytes) -> Reply:
    database, options = context.database, context.options
    if not options:
        return _set(context, key, value)
    if len(value) > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    deadline_ms = deadline_of(context, options, "set")
    comparison = _comparison_of(context, key, options)
    answers_old = "GET" in options
    if answers_old:
        previous = _string_to_answer(context, key)
    else:
        previous = string_in(context, key) if comparison else None
    exists = database.kept(key) is not None
    if comparison:
        may_set = is_met(context, comparison, cast("bytes", options[comparison]), previous)
    else:
        may_set = ("NX" if exists else "XX") not in options
    if may_set:
        keeps_deadline = "KEEPTTL" in options
        if keeps_deadline and exists:
            deadline_ms = database.deadline(key)
        _set(context, key, value, deadline_ms, is_deadline_kept=keeps_deadline)
    if not answers_old:
        return OK if may_set else None
    return None if previous is None else frozen(previous)


def _comparison_of(context: Context, key: bytes, options: Options) -> str:
    """Returns the comparison option of a `SET`; empty if there is none.

    A comparison requires read permission. For the options added in level 7 this is checked here
    instead of in `_key_of_set`, because at earlier levels they must remain syntax errors for every
    user.
    """
    for comparison in options:
        if comparison in COMPARISONS:
            if comparison != "IFEQ" and context.check_permission is not None:
                with_get, feeds = [b"SET", key, b"", b"GET"], context.keyspace.feeds.table
                context.check_permission(STRINGS.commands[b"SET"], with_get, feeds, context.level)
            return comparison
    return ""


def deadline_of(context: Context, options: Options, command: str) -> int | None:
    """Returns the deadline that the options of a command set; None if they set none.

    Raises:
        RefusedError: the time is not positive, or too far away.
    """
    for name, time in options.items():
        if name in _EXPIRY_OPTIONS:
            assert isinstance(time, int)
            unit_ms, is_date = _EXPIRY_OPTIONS[name]
            time_ms = time * unit_ms + (0 if is_date else context.time_ms)
            if time <= 0 or not fits_64_bits(time_ms):
                raise RefusedError(f"invalid expire time in '{command}' command")
            return context.keyspace.clock.time_of(time_ms) if is_date else time_ms
    return None


@STRINGS.command(
    "MSET key value [key value ...]",
    "write denyoom",
    "Sets several keys atomically. Returns OK.",
)
def mset(context: Context, *pairs: bytes) -> Reply:
    database, count = context.database, len(pairs) // 2
    prepare_strings(context, pairs, have_deadlines=False)
    for number in range(count):
        _pause_at(number)
        database.set(pairs[2 * number], pairs[2 * number + 1])
        context.notify(EventClass.STRING, b"set", pairs[2 * number])
    return OK


def prepare_strings(context: Context, pairs: Sequence[bytes], *, have_deadlines: bool) -> None:
    """Charges for setting keys. Rejects the pairs if a value is too long or they would not fit."""
    count, size = len(pairs) // 2, 0
    context.spend(CHANGE_STEPS * count)
    for number in range(count):
        _pause_at(number)
        key, value = pairs[2 * number], pairs[2 * number + 1]
        if len(value) > context.keyspace.max_value_bytes:
            raise context.keyspace.too_long()
        size += KEY_BYTES + len(key) + len(value)
        if have_deadlines:
            size += deadline_bytes(context.level, keys=1, key_bytes=len(key))
    if context.level >= Since.MEMORY_MARGIN and not context.keyspace.has_room_for(size):
        context.check_growth(size - _size_of_distinct(context, pairs[::2]))


def _size_of_distinct(context: Context, keys: Sequence[bytes]) -> int:
    """Returns the computed memory of the existing keys among these, each counted once."""
    context.spend(LOOKUP_STEPS * len(keys))
    seen: set[bytes] = set()
    total = 0
    for part in in_parts(keys, KEYS_PER_PART):
        for key in part:
            size = context.database.size_of(key)
            if size is not None and key not in seen:
                seen.add(key)
                total += size
    return total


@STRINGS.command(
    "APPEND key value",
    "write denyoom fast",
    "Appends to a key's value, creating the key if necessary. Returns the new length.",
)
def append(context: Context, key: bytes, value: bytes) -> Reply:
    length = len(string_in(context, key) or b"") + len(value)
    if length > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    check_room(context, key, length)
    context.database.append(key, value)
    context.notify(EventClass.STRING, b"append", key)
    return length


@STRINGS.command(
    "SETNX key value",
    "write denyoom fast",
    "Sets a key only if it does not exist. Returns 1, or 0 if it exists.",
    level=2,
)
def setnx(context: Context, key: bytes, value: bytes) -> Reply:
    if context.database.get(key) is not None:
        return 0
    _set(context, key, value)
    return 1


@STRINGS.command(
    "SETEX key seconds value",
    "write denyoom",
    "Sets a key's value, and its TTL in seconds. Returns OK.",
    level=2,
)
def setex(context: Context, key: bytes, seconds: int, value: bytes) -> Reply:
    deadline_ms = deadline_of(context, {"EX": seconds}, "setex")
    return _set(context, key, value, deadline_ms)


@STRINGS.command(
    "PSETEX key milliseconds value",
    "write denyoom",
    "Sets a key's value, and its TTL in milliseconds. Returns OK.",
    level=2,
)
def psetex(context: Context, key: bytes, milliseconds: int, value: bytes) -> Reply:
    deadline_ms = deadline_of(context, {"PX": milliseconds}, "psetex")
    return _set(context, key, value, deadline_ms)


@STRINGS.command(
    "MSETNX key value [key value ...]",
    "write denyoom",
    "Sets several keys atomically, only if none of them exists. Returns 1, or 0 if any exists.",
    level=2,
)
def msetnx(context: Context, *pairs: bytes) -> Reply:
    context.spend(LOOKUP_STEPS * len(pairs) // 2)
    for part in in_parts(pairs, 2 * KEYS_PER_PART):
        if any(context.database.get(key) is not None for key in part[::2]):
            return 0
    mset(context, *pairs)
    return 1


def _string_to_answer(context: Context, key: bytes) -> String | None:
    """Returns the value for a write's reply. Its size is checked: a reply is copied many times."""
    value = string_in(context, key)
    if value is not None and context.level >= Since.REPLY_LIMIT:
        context.check_reply(len(value))
    return value


@STRINGS.command(
    "GETSET key value",
    "write denyoom fast",
    "Sets the value of a key. Returns the old value, or nil.",
    level=2,
    returns=Returns.OLD_VALUE,
    keys="rw",
)
def getset(context: Context, key: bytes, value: bytes) -> Reply:
    old = _string_to_answer(context, key)
    _set(context, key, value)
    return None if old is None else frozen(old)


@STRINGS.command(
    "GETDEL key",
    "write fast",
    "Deletes a key and returns its value, or nil.",
    level=2,
    returns=Returns.OLD_VALUE,
    keys="rw",
)
def getdel(context: Context, key: bytes) -> Reply:
    old = _string_to_answer(context, key)
    if old is None:
        return None
    context.delete(key)
    return frozen(old)


@STRINGS.command(
    f"GETEX key [{EXPIRY_SYNTAX} | PERSIST]",
    "write fast",
    "Returns the value of a key, or nil, and optionally changes its TTL.",
    level=2,
    returns=Returns.OLD_VALUE,
    keys="rw",
)
def getex(context: Context, key: bytes) -> Reply:
    database, options = context.database, context.options
    value = _string_to_answer(context, key)
    if value is None:
        return None
    deadline_ms = deadline_of(context, options, "getex")
    if options:
        context.spend(DEADLINE_STEPS)
    reply = frozen(value)
    if deadline_ms is not None and deadline_ms <= context.time_ms:
        context.delete(key)
    elif options:
        is_change = deadline_ms is not None or database.deadline(key) is not None
        if is_change or context.level < Since.UNCHANGED_KEYS:
            database.set(key, value, deadline_ms)
        if is_change:
            context.notify(EventClass.GENERIC, b"expire" if deadline_ms else b"persist", key)
    return reply


@STRINGS.command(
    "GETRANGE key start end",
    "readonly",
    "Returns the bytes from `start` to `end`, inclusive. Negative positions count from the end.",
    level=2,
)
def getrange(context: Context, key: bytes, start: int, end: int) -> Reply:
    value = string_in(context, key) or b""
    if start < 0 and end < 0 and start > end:
        return b""
    start, end = [max(0, at + len(value) if at < 0 else at) for at in (start, end)]
    if context.level >= Since.REPLY_LIMIT:
        context.check_reply(min(end + 1, len(value)) - start)
    return copy_string(value, start, min(end + 1, len(value)))


@STRINGS.command("SUBSTR key start end", "readonly", "The old name of `GETRANGE`.", level=2)
def substr(context: Context, key: bytes, start: int, end: int) -> Reply:
    return getrange(context, key, start, end)


@STRINGS.command(
    "SETRANGE key offset value",
    "write denyoom",
    "Overwrites part of a value, starting at an offset. A shorter value is padded with zero "
    "bytes. Returns the new length.",
    level=2,
)
def setrange(context: Context, key: bytes, offset: bytes, value: bytes) -> Reply:
    start = parse_integer(offset)
    if start < 0:
        raise RefusedError("offset is out of range")
    old = string_in(context, key)
    if not value:
        return len(old or b"")
    if start + len(value) > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    stop = start + len(value)
    string = lengthened(context, key, old, stop, [(start, stop)])
    string[start:stop] = value
    context.notify(EventClass.STRING, b"setrange", key)
    return len(string)
