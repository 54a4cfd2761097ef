"""Commands that read or change a key's time to live (TTL)."""

from quorate.kv.commands.strings.basic import DEADLINE_STEPS, UNPACK_STEPS
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.packing import Kept
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.syntax import Options
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import fits_64_bits
from quorate.protocol.replies import Reply

EXPIRY = Family("generic")

_OPTIONS = "[NX] [XX] [GT] [LT]"
_UNKNOWN_OPTION = "Unsupported option {}"


def _deadline(context: Context, key: bytes) -> int:
    """Returns a key's deadline; -1 if it has none, or -2 if the key does not exist."""
    if context.database.kept(key) is None:
        return -2
    deadline_ms = context.database.deadline(key)
    return -1 if deadline_ms is None else deadline_ms


def _left_ms(context: Context, key: bytes) -> int:
    deadline_ms = _deadline(context, key)
    return deadline_ms if deadline_ms < 0 else max(0, deadline_ms - context.time_ms)


def _date(context: Context, key: bytes) -> int:
    deadline_ms = _deadline(context, key)
    return deadline_ms if deadline_ms < 0 else context.keyspace.clock.date_of(deadline_ms)


def _pay_for_change(context: Context, value: Kept) -> None:
    context.spend(DEADLINE_STEPS + (0 if isinstance(value, (bytes, bytearray)) else UNPACK_STEPS))


def _seconds(time_ms: int) -> int:
    return time_ms if time_ms < 0 else (time_ms + 500) // 1000


@EXPIRY.command(
    "TTL key",
    "readonly fast",
    "Returns a key's time to live (TTL) in seconds; -1 if it has none, -2 if the key is missing.",
    level=2,
    inspects=True,
)
def ttl(context: Context, key: bytes) -> Reply:
    return _seconds(_left_ms(context, key))


@EXPIRY.command(
    "PTTL key",
    "readonly fast",
    "Like `TTL`, in milliseconds.",
    level=2,
    inspects=True,
)
def pttl(context: Context, key: bytes) -> Reply:
    return _left_ms(context, key)


@EXPIRY.command(
    "EXPIRETIME key",
    "readonly fast",
    "Returns a key's expiry as a Unix time in seconds; -1 and -2 as for `TTL`.",
    level=2,
    inspects=True,
)
def expiretime(context: Context, key: bytes) -> Reply:
    return _seconds(_date(context, key))


@EXPIRY.command(
    "PEXPIRETIME key",
    "readonly fast",
    "Like `EXPIRETIME`, in milliseconds.",
    level=2,
    inspects=True,
)
def pexpiretime(context: Context, key: bytes) -> Reply:
    return _date(context, key)


@EXPIRY.command(
    f"EXPIRE key seconds {_OPTIONS}",
    "write fast",
    "Sets a key's TTL. Returns 1, or 0 if the key does not exist or a condition is not met.",
    level=2,
    unknown_option=_UNKNOWN_OPTION,
)
def expire(context: Context, key: bytes, seconds: int) -> Reply:
    return _expire(context, key, seconds * 1000, context.time_ms, "expire")


@EXPIRY.command(
    f"PEXPIRE key milliseconds {_OPTIONS}",
    "write fast",
    "Like `EXPIRE`, in milliseconds.",
    level=2,
    unknown_option=_UNKNOWN_OPTION,
)
def pexpire(context: Context, key: bytes, milliseconds: int) -> Reply:
    return _expire(context, key, milliseconds, context.time_ms, "pexpire")


@EXPIRY.command(
    f"EXPIREAT key unix-time-seconds {_OPTIONS}",
    "write fast",
    "Like `EXPIRE`, but takes a Unix time in seconds.",
    level=2,
    unknown_option=_UNKNOWN_OPTION,
)
def expireat(context: Context, key: bytes, seconds: int) -> Reply:
    return _expire(context, key, seconds * 1000, None, "expireat")


@EXPIRY.command(
    f"PEXPIREAT key unix-time-milliseconds {_OPTIONS}",
    "write fast",
    "Like `EXPIRE`, but takes a Unix time in milliseconds.",
    level=2,
    unknown_option=_UNKNOWN_OPTION,
)
def pexpireat(context: Context, key: bytes, milliseconds: int) -> Reply:
    return _expire(context, key, milliseconds, None, "pexpireat")


def _expire(context: Context, key: bytes, time_ms: int, start_ms: int | None, command: str) -> int:
    """Sets a key to expire `time_ms` after `start_ms`, or at that Unix time if there is none."""
    database, options = context.database, context.options
    if options:
        check_conditions(options)
    if not (fits_64_bits(time_ms) and fits_64_bits(time_ms + (start_ms or 0))):
        raise RefusedError(f"invalid expire time in '{command}' command")
    deadline_ms = (
        context.keyspace.clock.time_of(time_ms) if start_ms is None else start_ms + time_ms
    )
    value = database.kept(key)
    if value is None or (options and not _is_allowed(options, database.deadline(key), deadline_ms)):
        return 0
    _pay_for_change(context, value)
    if deadline_ms <= context.time_ms:
        context.delete(key)
    else:
        database.set(key, value, deadline_ms)
        context.notify(EventClass.GENERIC, b"expire", key)
    return 1


def check_conditions(options: Options) -> None:
    if "NX" in options and len(options) > 1:
        raise RefusedError("NX and XX, GT or LT options at the same time are not compatible")
    if "GT" in options and "LT" in options:
        raise RefusedError("GT and LT options at the same time are not compatible")


def _is_allowed(options: Options, old_ms: int | None, deadline_ms: int) -> bool:
    """As in Redis, a key without a deadline counts as expiring later than any time."""
    if old_ms is None:
        return "XX" not in options and "GT" not in options
    return not (
        "NX" in options
        or ("GT" in options and deadline_ms <= old_ms)
        or ("LT" in options and deadline_ms >= old_ms)
    )


@EXPIRY.command(
    "PERSIST key",
    "write fast",
    "Removes a key's TTL. Returns 1, or 0 if the key does not exist or has no TTL.",
    level=2,
)
def persist(context: Context, key: bytes) -> Reply:
    value = context.database.kept(key)
    if value is None or context.database.deadline(key) is None:
        return 0
    _pay_for_change(context, value)
    context.database.set(key, value)
    context.notify(EventClass.GENERIC, b"persist", key)
    return 1
