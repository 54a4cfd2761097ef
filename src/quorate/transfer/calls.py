"""Reads a source's commands with a node's own parsers, so that no option is misread or ignored.

Redis and Valkey pass many commands on as their clients wrote them. Options can therefore come in
any order and case, can repeat, and can look like keys, fields or values. Other modules match only
the forms that `simplified` returns.

A server passes a command on only if it changed something. Conditions such as `NX` are removed,
because they were already met, and because the cluster's deadlines differ during an import.
"""

from contextlib import suppress
from typing import Any

from quorate.kv.commands.dumps.restore import parse_restore_options, restored_deadline
from quorate.kv.commands.expiry import check_conditions
from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.commands.hashes.field_expiry import FIELD_CONDITIONS, parse_deadline, parse_fields
from quorate.kv.commands.hashes.field_updates import FieldCall
from quorate.kv.commands.streams.entries import WriteOptions
from quorate.kv.commands.strings.basic import deadline_of
from quorate.kv.commands.strings.conditional import parse_msetex
from quorate.kv.data.keyspace import LARGEST_VALUE_BYTES, Keyspace
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import Options, Syntax, as_keyword, parse_integer
from quorate.kv.errors import NoRoomError, RefusedError, TooMuchWorkError
from quorate.protocol.stream_ids import MIN_ID, format_id

Words = list[bytes]

_AT_TIME_ZERO = Context(Keyspace())
"""With this context, a parser returns a relative time as its milliseconds."""
_DELEX = Syntax(DATA_COMMANDS[b"DELEX"].syntax.text)
_IGNORED_OF_STREAMS = {b"KEEPREF": 1, b"IDMPAUTO": 2, b"IDMP": 3}
"""Redis 8's options for `XADD` and `XTRIM` that do not affect the entries, with their lengths."""
_DEPEND_ON_DATA = ("ERR no such key", "BUSYGROUP")
PARSED_BY_SYNTAX = frozenset(
    b"DEL HDEL HMSET HSET INCR INCRBY LPUSH PEXPIREAT RPOPLPUSH RPUSH SADD SET SREM ZREM".split()
)
"""Frequent commands that `simplified` checks completely. Running one would take much longer."""


def parse(words: Words) -> tuple[list[Any], Options]:
    """Returns the values and options of a node's data command, or raises `RefusedError`."""
    return DATA_COMMANDS[words[0]].syntax.parse(words)


def simplified(words: Words, now_ms: int | None) -> list[Words]:
    """Returns commands with the same effect. Names and options are in upper case.

    A deadline appears only in `SET key value PXAT ms`, `PEXPIREAT key ms` and
    `HPEXPIREAT key ms [condition ...] FIELDS ...`. `SET` and `HSETEX` may have `KEEPTTL`.

    Args:
        words: a command, with its name in upper case.
        now_ms: the Unix time that relative times are added to; None to reject them.

    Raises:
        RefusedError: a node would reject the arguments.
    """
    name = words[0]
    if name not in DATA_COMMANDS:
        return [words]
    values, options = _DELEX.parse(words) if name == b"DELEX" else parse(words)
    match name:
        case b"SET":
            return _set(words[1:3], options, now_ms)
        case b"SETEX" | b"PSETEX":
            return _set(words[1::2], {"EX" if name == b"SETEX" else "PX": values[1]}, now_ms)
        case b"MSETEX":
            pairs, options = parse_msetex(words[1], tuple(words[2:]))
            return _set(list(pairs), options, now_ms)
        case b"EXPIRE" | b"EXPIREAT" | b"PEXPIRE" | b"PEXPIREAT":
            check_conditions(options)
            ms = int(values[1]) * (1 if name.startswith(b"P") else 1000)
            return [[b"PEXPIREAT", words[1], _date(ms, 0 if name.endswith(b"AT") else now_ms)]]
        case b"DELEX" | b"DELIFEQ":
            return [[b"DEL", words[1]]]
    return _on_collection(words, now_ms)


def _on_collection(words: Words, now_ms: int | None) -> list[Words]:
    match words:
        case [b"HSETNX", *rest]:
            return [[b"HSET", *rest]]
        case [b"HGETDEL", key, *rest]:
            return [[b"HDEL", key, *parse_fields(tuple(rest))]]
        case [b"HSETEX", key, *rest]:
            return _set_fields(key, FieldCall(_AT_TIME_ZERO, tuple(rest), sets=True), now_ms)
        case [b"HPEXPIREAT", key, deadline, *rest]:
            ms = parse_deadline(_AT_TIME_ZERO, "hpexpireat", deadline, 0, 1)
            return [_with_conditions_first(key, b"%d" % ms, rest)]
        case [b"XADD" | b"XTRIM", *_]:
            return on_stream(words)[0]
    return [words]


def _date(time_ms: int, start_ms: int | None) -> bytes:
    if start_ms is None:
        raise RefusedError("a relative time has no known start")
    return b"%d" % parse_integer(b"%d" % (start_ms + time_ms))  # rejects an overflow


def _set(pairs: Words, options: Options, now_ms: int | None) -> list[Words]:
    expiry = [b"KEEPTTL"] if "KEEPTTL" in options else []
    if (ms := deadline_of(_AT_TIME_ZERO, options, "set")) is not None:
        expiry = [b"PXAT", _date(ms, now_ms if "EX" in options or "PX" in options else 0)]
    return [[b"SET", *pairs[at : at + 2], *expiry] for at in range(0, len(pairs), 2)]


def _set_fields(key: bytes, call: FieldCall, now_ms: int | None) -> list[Words]:
    pairs = list(call.items)
    if call.expiry == b"KEEPTTL":
        return [[b"HSETEX", key, b"KEEPTTL", b"FIELDS", b"%d" % (len(pairs) // 2), *pairs]]
    if call.deadline_ms is None:
        return [[b"HSET", key, *pairs]]
    deadline = _date(call.deadline_ms, 0 if call.expiry.endswith(b"AT") else now_ms)
    return [[b"HSET", key, *pairs], expire_fields(key, deadline, pairs[::2])]


def expire_fields(key: bytes, deadline_ms: bytes, fields: Words, *condition: bytes) -> Words:
    return [b"HPEXPIREAT", key, deadline_ms, *condition, b"FIELDS", b"%d" % len(fields), *fields]


def _with_conditions_first(key: bytes, deadline_ms: bytes, rest: Words) -> Words:
    """Unlike a node, Redis 8.4 accepts a condition after the fields, and Valkey accepts two."""
    start = 0
    while start < len(rest) - 2 and as_keyword(rest[start]) in FIELD_CONDITIONS:
        start += 1
    end = start + 2 + max(0, parse_integer(rest[start + 1]))
    conditions = set(map(as_keyword, rest[:start] + rest[end:]))
    if not conditions <= FIELD_CONDITIONS:
        raise syntax_error()
    check_conditions({condition.decode(): True for condition in conditions})
    return expire_fields(key, deadline_ms, list(parse_fields(tuple(rest[start:end]))), *conditions)


def on_stream(words: Words) -> tuple[list[Words], bool]:
    """Simplifies `XADD` or `XTRIM`. Also returns whether it has `IDMP` or `IDMPAUTO`.

    Redis replicates `~` as exact trimming, but leaves `LIMIT` in the command.
    """
    rest, deduplicates = words[2:], False
    while True:
        options = WriteOptions(tuple(rest), is_addition=True)  # stops at the first other word
        end = options.end
        if end == len(rest) or (option := as_keyword(rest[end])) not in _IGNORED_OF_STREAMS:
            break
        deduplicates |= option != b"KEEPREF"
        del rest[end : end + _IGNORED_OF_STREAMS[option]]
    if deduplicates and rest[end : end + 1] == [b"*"]:
        return [], True  # a duplicate, which Redis passes on although it has added no entry
    kept, trimming = words[:2], options.trimming
    if (trimming and trimming.is_approximate) or (end < len(rest) and rest[end].isalpha()):
        raise syntax_error()
    if trimming and trimming.min_id != MIN_ID:
        kept += [b"MINID", format_id(trimming.min_id)]
    elif trimming:
        kept += [b"MAXLEN", b"%d" % trimming.max_length]
    return [kept + rest[end:]], deduplicates


def deadline_of_restore(words: Words, now_ms: int) -> int | None:
    """Returns the deadline that `RESTORE` sets, if any. Raises `RefusedError`."""
    DATA_COMMANDS[b"RESTORE"].syntax.check_length(words)
    _, is_absolute = parse_restore_options(words[4:])
    ms = restored_deadline(_AT_TIME_ZERO, parse_integer(words[2]), is_absolute=is_absolute)
    return None if ms is None else int(_date(ms, 0 if is_absolute else now_ms))


class Trial:
    """Finds out whether a node at a feature level accepts a command's arguments.

    Most commands parse their arguments while they run, so this runs them on an empty keyspace.
    """

    def __init__(self, level: int) -> None:
        keyspace = Keyspace(LARGEST_VALUE_BYTES)
        keyspace.set_level(level)
        keyspace.configure(ClusterSettings(max_memory=1))  # so that no large value is built
        self._context = context = Context(keyspace)
        context.level, context.max_reply_bytes = level, keyspace.max_reply_bytes

    def rejection(self, database: int, words: Words) -> RefusedError | None:
        """Returns the error that a `simplified` command would get whatever its keys contain."""
        context, keyspace, command = self._context, self._context.keyspace, DATA_COMMANDS[words[0]]
        if command.level > context.level:
            return RefusedError(f"it needs feature level {command.level}")
        if words[0] in PARSED_BY_SYNTAX:
            return None
        context.database, context.steps = keyspace.databases[database], 0
        keyspace.begin_recording()
        try:
            if command.group == "stream" and words[0] != b"XADD":  # some look for the group first
                names = words[2:4] if command.subcommands else words[1:3]
                with suppress(RefusedError):
                    create = [b"XGROUP", b"CREATE", *names, b"0", b"MKSTREAM"]
                    DATA_COMMANDS[b"XGROUP"].execute(context, create)
            command.execute(context, words)
        except NoRoomError, TooMuchWorkError:
            pass
        except RefusedError as error:
            return None if str(error).startswith(_DEPEND_ON_DATA) else error
        finally:
            keyspace.undo()
            keyspace.end_recording()
            keyspace.free_excess()
        return None
