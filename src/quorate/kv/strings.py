"""The commands on strings."""

from quorate.kv.access import READ, WRITE, UsedKeys
from quorate.kv.definition import ALWAYS, Family
from quorate.kv.errors import CommandError
from quorate.kv.keyspace import Call
from quorate.kv.replies import OK, Reply
from quorate.kv.syntax import MAX_INTEGER, Options, parse_integer
from quorate.kv.values import String, wrong_type

STRINGS = Family("string", "Strings")

_EXPIRY = "EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds"


def string_in(call: Call, key: bytes) -> String | None:
    """Returns the string in a key, or None if it does not exist."""
    value = call.database.get(key)
    if value is None or isinstance(value, String):
        return value
    raise wrong_type()


def _set(call: Call, key: bytes, value: bytes, deadline_ms: int | None = None) -> Reply:
    if len(value) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    call.database.set(key, value, deadline_ms)
    return OK


@STRINGS.command("GET key", "readonly fast", "The value of a key, or nil.")
def get(call: Call, key: bytes) -> Reply:
    value = call.database.get(key)
    if value is None or type(value) is bytes:
        return value
    return bytes(string_in(call, key) or b"")


@STRINGS.command(
    "MGET key [key ...]",
    "readonly fast",
    "The values of several keys, all of one instant. A key that does not exist, or holds no "
    "string, gives nil.",
)
def mget(call: Call, *keys: bytes) -> Reply:
    found = [call.database.get(key) for key in keys]
    values = [value if isinstance(value, String) else None for value in found]
    call.check_reply(sum(len(value) for value in values if value is not None))
    return [None if value is None else bytes(value) for value in values]


@STRINGS.command(
    "STRLEN key",
    "readonly fast",
    "The length of a value in bytes; 0 if the key does not exist.",
    keys="-",
)
def strlen(call: Call, key: bytes) -> Reply:
    return len(string_in(call, key) or b"")


def _key_of_set(words: list[bytes]) -> UsedKeys:
    reads = any(word[:5].upper() in {b"GET", b"IFEQ"} for word in words[3:])
    return [(words[1], READ | WRITE if reads else WRITE)]


@STRINGS.command(
    f"SET key value [NX | XX | IFEQ comparison-value] [GET] [{_EXPIRY} | KEEPTTL]",
    "write denyoom",
    "Sets the value of a key: always, or only if it does not exist (NX), exists (XX) or has a "
    "certain value (IFEQ). Answers OK, or nil if it was not set; with GET, the old value.",
    value_option="GET",
    keys=_key_of_set,
)
def set_(call: Call, key: bytes, value: bytes) -> Reply:
    if len(value) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    database, options = call.database, call.options
    if not options:
        database.set(key, value)
        return OK
    deadline_ms = _deadline(options, call.time_ms, "set")
    compares = "IFEQ" in options
    previous = string_in(call, key) if compares or "GET" in options else None
    old = database.get(key)
    refusal = "XX" if old is None else "NX"
    if refusal not in options and (not compares or previous == options["IFEQ"]):
        if "KEEPTTL" in options and old is not None:
            deadline_ms = database.deadline(key)
        database.set(key, value, deadline_ms)
    elif "GET" not in options:
        return None
    if "GET" not in options:
        return OK
    return None if previous is None else bytes(previous)


def _deadline(options: Options, now_ms: int, command: str) -> int | None:
    """Returns when a key expires by the options of a command; None if they do not say.

    Raises:
        CommandError: the time is not positive, or too far away.
    """
    for name, unit_ms, start_ms in (
        ("EX", 1000, now_ms),
        ("PX", 1, now_ms),
        ("EXAT", 1000, 0),
        ("PXAT", 1, 0),
    ):
        if name in options:
            time = options[name]
            assert isinstance(time, int)
            if not 0 < time <= (MAX_INTEGER - start_ms) // unit_ms:
                raise CommandError(f"invalid expire time in '{command}' command")
            return start_ms + time * unit_ms
    return None


@STRINGS.command(
    "MSET key value [key value ...]",
    "write denyoom",
    "Sets several keys at one instant. Answers OK.",
)
def mset(call: Call, *pairs: bytes) -> Reply:
    if max(map(len, pairs[1::2])) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    for key, value in zip(pairs[::2], pairs[1::2], strict=True):
        call.database.set(key, value)
    return OK


@STRINGS.command(
    "APPEND key value",
    "write denyoom fast",
    "Appends to the value of a key, which begins empty. Answers the new length.",
)
def append(call: Call, key: bytes, value: bytes) -> Reply:
    if len(string_in(call, key) or b"") + len(value) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    return call.database.append(key, value)


@STRINGS.command(
    "SETNX key value",
    "write denyoom fast",
    "Sets the value of a key that does not exist. Answers 1, or 0 if it does.",
    level=2,
)
def setnx(call: Call, key: bytes, value: bytes) -> Reply:
    if call.database.get(key) is not None:
        return 0
    _set(call, key, value)
    return 1


@STRINGS.command(
    "SETEX key seconds value",
    "write denyoom",
    "Sets the value of a key that expires. Answers OK.",
    level=2,
)
def setex(call: Call, key: bytes, seconds: int, value: bytes) -> Reply:
    deadline_ms = _deadline({"EX": seconds}, call.time_ms, "setex")
    return _set(call, key, value, deadline_ms)


@STRINGS.command(
    "PSETEX key milliseconds value",
    "write denyoom",
    "Sets the value of a key that expires. Answers OK.",
    level=2,
)
def psetex(call: Call, key: bytes, milliseconds: int, value: bytes) -> Reply:
    deadline_ms = _deadline({"PX": milliseconds}, call.time_ms, "psetex")
    return _set(call, key, value, deadline_ms)


@STRINGS.command(
    "MSETNX key value [key value ...]",
    "write denyoom",
    "Sets several keys at one instant, if none of them exists. Answers 1, or 0 if one does.",
    level=2,
)
def msetnx(call: Call, *pairs: bytes) -> Reply:
    if any(call.database.get(key) is not None for key in pairs[::2]):
        return 0
    mset(call, *pairs)
    return 1


@STRINGS.command(
    "GETSET key value",
    "write denyoom fast",
    "Sets the value of a key. Answers the old one, or nil.",
    level=2,
    value_option=ALWAYS,
    keys="rw",
)
def getset(call: Call, key: bytes, value: bytes) -> Reply:
    old = string_in(call, key)
    _set(call, key, value)
    return None if old is None else bytes(old)


@STRINGS.command(
    "GETDEL key",
    "write fast",
    "Removes a key. Answers the value that it had, or nil.",
    level=2,
    value_option=ALWAYS,
    keys="rw",
)
def getdel(call: Call, key: bytes) -> Reply:
    old = string_in(call, key)
    if old is None:
        return None
    call.database.delete(key)
    return bytes(old)


@STRINGS.command(
    f"GETEX key [{_EXPIRY} | PERSIST]",
    "write fast",
    "The value of a key, or nil. The options change when it expires.",
    level=2,
    value_option=ALWAYS,
    keys="rw",
)
def getex(call: Call, key: bytes) -> Reply:
    database, options = call.database, call.options
    value = string_in(call, key)
    if value is None:
        return None
    deadline_ms = _deadline(options, call.time_ms, "getex")
    reply = bytes(value)
    if deadline_ms is not None and deadline_ms <= call.time_ms:
        database.delete(key)
    elif options:
        database.set(key, value, deadline_ms)
    return reply


def _part(call: Call, key: bytes, start: int, end: int) -> bytes:
    """Returns the bytes from one position to another, which belongs to them."""
    value = string_in(call, key) or b""
    if start < 0 and end < 0 and start > end:
        return b""
    start, end = [max(0, at + len(value) if at < 0 else at) for at in (start, end)]
    return bytes(value[start : end + 1])


@STRINGS.command(
    "GETRANGE key start end",
    "readonly",
    "A part of a value, the end included. Negative positions count from the end of the value.",
    level=2,
)
def getrange(call: Call, key: bytes, start: int, end: int) -> Reply:
    return _part(call, key, start, end)


@STRINGS.command("SUBSTR key start end", "readonly", "The old name of `GETRANGE`.", level=2)
def substr(call: Call, key: bytes, start: int, end: int) -> Reply:
    return _part(call, key, start, end)


@STRINGS.command(
    "SETRANGE key offset value",
    "write denyoom",
    "Replaces a part of a value, from an offset on. A shorter value is filled up with zeros. "
    "Answers the new length.",
    level=2,
)
def setrange(call: Call, key: bytes, offset: bytes, value: bytes) -> Reply:
    start = parse_integer(offset)
    if start < 0:
        raise CommandError("offset is out of range")
    old = string_in(call, key)
    if not value:
        return len(old or b"")
    if start + len(value) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    stop = start + len(value)
    string = call.database.growing(key, stop, [(start, stop)])
    string[start:stop] = value
    return len(string)
