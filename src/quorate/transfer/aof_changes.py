"""Converts the commands in an append-only file into commands for a cluster.

`translation.translate` does this for a live source, and handles some commands by having their keys
fetched from that source. A file has no server to fetch from. This module therefore rewrites those
commands into a form that `translate` accepts, or lets the cluster compute their results itself.
"""

from collections.abc import Iterator
from typing import NamedTuple, Protocol

from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.definitions.shebang import library_name
from quorate.kv.errors import RefusedError
from quorate.rdb.values import PART_MEMBERS
from quorate.transfer.rdb import read_dump, read_libraries
from quorate.transfer.records import KeyRecord, LibraryRecord, StringRecord
from quorate.transfer.translation import (
    MAX_BYTES,
    MAX_WORDS,
    NO_STREAMS,
    ON_STREAMS,
    STRING_PIECE_BYTES,
    Key,
    Words,
    commands_for,
    expire_fields,
    keys_of,
    size_of,
    split_at_fields,
    translate,
    why_unsupported,
)

_COMPUTED = frozenset(
    b"""
    GEOADD GEORADIUS GEORADIUSBYMEMBER GEOSEARCHSTORE HINCRBYFLOAT INCRBYFLOAT LMPOP PFADD PFMERGE
    SORT ZINTERSTORE ZMPOP ZRANGESTORE ZREMRANGEBYLEX ZUNIONSTORE
    """.split()
)
"""The commands whose results the cluster computes itself.

The results match Redis's, except as listed in docs/reference/differences.md.
"""
_REPLACING = frozenset(
    b"""
    BITOP COPY DEL GEORADIUS GEORADIUSBYMEMBER GEOSEARCHSTORE GETSET SDIFFSTORE SET SINTERSTORE SORT
    SUNIONSTORE ZDIFFSTORE ZINTERSTORE ZRANGESTORE ZUNIONSTORE
    """.split()
)
_MOVING = frozenset(b"MOVE RENAME RENAMENX".split())
_WORDS_PER_MEMBER = dict.fromkeys(
    b"HDEL LPUSH LPUSHX PFADD RPUSH RPUSHX SADD SREM ZREM".split(), 1
) | dict.fromkeys(b"HMSET HSET ZADD".split(), 2)
_ZADD_OPTIONS = frozenset(b"CH GT LT NX XX".split())
_UNITS = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""For each option: its unit in milliseconds, and whether it is relative to now."""
_UNIT_OF = {
    b"EXPIRE": b"EX",
    b"EXPIREAT": b"EXAT",
    b"PEXPIRE": b"PX",
    b"PSETEX": b"PX",
    b"SETEX": b"EX",
}


class Destination(Protocol):
    """The information about the destination cluster that the conversion needs."""

    has_streams: bool

    def field_deadlines(self, key: Key, fields: Words, /) -> list[int | None]:
        """Returns the deadlines that fields of a hash have before the current command."""


class CommandEffect(NamedTuple):
    """What a command does to some keys."""

    commands: list[Words]
    """The commands for the cluster. Deadlines appear only in the forms that `translate` uses."""
    written: list[Key]
    read: list[Key]
    """The keys whose earlier values the result depends on; they may be written too."""
    problem: str | None = None
    """Why a cluster cannot reproduce the effect. If this is set, `commands` is empty."""

    @property
    def is_deletion(self) -> bool:
        return len(self.commands) == 1 and self.commands[0][0] == b"DEL"


class UnknownCommandError(Exception):
    """Quorate does not have the command, and does not know its keys."""


def changes_of(
    database: int, arguments: Words, now_ms: int, cluster: Destination
) -> Iterator[CommandEffect]:
    """Yields a command's effects on keys.

    Raises:
        UnknownCommandError: Quorate does not know the command or its keys.
        ValueError, IndexError: the arguments are invalid for the command.
        SourceError: the `RESTORE` payload is damaged.
    """
    if arguments[0] in {b"RESTORE", b"RESTORE-ASKING"}:
        yield from _restored(database, arguments, now_ms, cluster)
        return
    if arguments[0] in ON_STREAMS and not cluster.has_streams:
        written, _ = keys_of(database, arguments) or ([], [])
        yield CommandEffect([], written, [], NO_STREAMS)
        return
    for plain in _rewritten(database, arguments, now_ms, cluster):
        for part in _in_parts(plain):
            for change in _changes_of_plain(database, part):
                yield _within_databases(change)


def _within_databases(change: CommandEffect) -> CommandEffect:
    if all(key[0] < DATABASES for key in change.written + change.read):
        return change
    problem = (
        None if change.is_deletion else f"Quorate supports only databases 0 to {DATABASES - 1}"
    )
    return CommandEffect([], change.written, change.read, problem)


def _changes_of_plain(database: int, arguments: Words) -> Iterator[CommandEffect]:
    name = arguments[0]
    if name == b"PFCOUNT":  # its only write was to cache the count
        return
    if (keys := keys_of(database, arguments)) is None:
        raise UnknownCommandError
    written, read = keys
    commands = [arguments] if name in _COMPUTED else translate(arguments)
    if commands is None or len(arguments) > MAX_WORDS:
        yield CommandEffect([], written, [], _why_not(arguments))
    elif name in _MOVING:
        source, destination = written
        yield CommandEffect(commands, [destination], [source])
        if source != destination:  # the key is gone even if the cluster rejects the move
            yield CommandEffect([[b"DEL", source[1]]], [source], [])
    elif name in _REPLACING and b"KEEPTTL" not in commands[0][3:]:
        used = DATA_COMMANDS[name].used_keys(arguments) if name not in {b"SET", b"DEL"} else []
        names = [key for key, _ in used]
        yield CommandEffect(commands, written, read + [k for k in written if names.count(k[1]) > 1])
    else:
        yield CommandEffect(commands, written, read + written)


def _why_not(arguments: Words) -> str:
    return (
        f"Quorate cannot replay its {arguments[0].decode()}, which a rewrite (BGREWRITEAOF) removes"
    )


def _restored(
    database: int, arguments: Words, now_ms: int, cluster: Destination
) -> Iterator[CommandEffect]:
    _, name, ttl, payload, *options = arguments
    start_ms = 0 if b"ABSTTL" in map(bytes.upper, options) else now_ms
    deadline_ms = start_ms + int(ttl) if int(ttl) else None
    keys = [(database, name)]
    for record in read_dump(payload, database=database, key=name, deadline_ms=deadline_ms):
        assert isinstance(record, KeyRecord)
        problem = why_unsupported(record, has_streams=cluster.has_streams)
        commands = [] if problem else commands_for(record, may_exist=True)
        yield CommandEffect(commands, keys, [] if record.is_first else keys, problem)


# ---------------------------------------------------------------------- rewriting


def _rewritten(database: int, arguments: Words, now_ms: int, cluster: Destination) -> list[Words]:
    """Returns commands with the same effect, in the forms that Redis 7 sends to a replica."""
    match arguments:
        case [b"SET", name, value, *options]:
            return _set(name, value, _expiry(options, now_ms))
        case [b"SETEX" | b"PSETEX" as command, name, time, value]:
            return _set(name, value, _expiry([_UNIT_OF[command], time], now_ms))
        case [b"EXPIRE" | b"EXPIREAT" | b"PEXPIRE" as command, name, time, *_]:
            return [[b"PEXPIREAT", name, _expiry([_UNIT_OF[command], time], now_ms)[1]]]
        case [b"DEL" | b"UNLINK" | b"GETDEL", *names]:
            return [[b"DEL", name] for name in names]
        case [b"DELIFEQ" | b"DELEX" | b"HGETDEL", *_]:
            return translate(arguments) or [arguments]
        case [b"MSET" | b"MSETNX", *pairs]:
            return _set_each(pairs, [])
        case [b"MSETEX", count, *rest]:
            end = 2 * int(count)
            return _set_each(rest[:end], _expiry(rest[end:], now_ms))
        case [b"HSETEX", name, *rest]:
            options, pairs = split_at_fields(rest)
            return _set_fields((database, name), pairs, _expiry(options, now_ms), cluster)
        case [b"HPEXPIREAT", name, deadline, *rest]:
            conditions, fields = split_at_fields(rest)
            if conditions:
                present = cluster.field_deadlines((database, name), fields)
                fields = [
                    field
                    for field, old_ms in zip(fields, present, strict=True)
                    if all(_is_met(each.upper(), old_ms, int(deadline)) for each in conditions)
                ]
            return [expire_fields(name, deadline, part) for part in _parts(fields, PART_MEMBERS)]
    return [arguments]


def _expiry(options: Words, now_ms: int) -> Words:
    """Returns `PXAT ms`, `KEEPTTL` or nothing. Conditions are dropped, since they were met."""
    arguments = iter(options)
    for word in map(bytes.upper, arguments):
        if word == b"KEEPTTL":
            return [word]
        if word in _UNITS:
            unit_ms, is_relative = _UNITS[word]
            return [b"PXAT", b"%d" % (int(next(arguments, b"")) * unit_ms + now_ms * is_relative)]
        if word.startswith(b"IF"):  # such as `IFEQ value`
            next(arguments, b"")
    return []


def _set(name: bytes, value: bytes, expiry: Words) -> list[Words]:
    if len(value) <= STRING_PIECE_BYTES:
        return [[b"SET", name, value, *expiry]]
    first, *others = commands_for(StringRecord(database=0, key=name, value=value), may_exist=True)
    return [[*first, *expiry], *others]


def _set_each(pairs: Words, expiry: Words) -> list[Words]:
    named = zip(pairs[::2], pairs[1::2], strict=True)
    return [arguments for name, value in named for arguments in _set(name, value, expiry)]


def _set_fields(key: Key, pairs: Words, expiry: Words, cluster: Destination) -> list[Words]:
    name, fields = key[1], pairs[::2]
    commands = [[b"HSET", name, *pairs]]
    if expiry == [b"KEEPTTL"]:
        kept = zip(fields, cluster.field_deadlines(key, fields), strict=True)
        commands += [expire_fields(name, b"%d" % ms, [f]) for f, ms in kept if ms is not None]
    elif expiry:
        commands += [expire_fields(name, expiry[1], part) for part in _parts(fields, PART_MEMBERS)]
    return commands


def _is_met(condition: bytes, old_ms: int | None, new_ms: int) -> bool:
    if old_ms is None:
        return condition in {b"NX", b"LT"}
    return {b"XX": True, b"GT": new_ms > old_ms, b"LT": new_ms < old_ms}.get(condition, False)


def _in_parts(arguments: Words) -> list[Words]:
    """Splits a command that has more members than fit into one request."""
    if arguments[0] not in _WORDS_PER_MEMBER:
        return [arguments]
    size = size_of(arguments)
    if len(arguments) <= 2 * PART_MEMBERS and size <= MAX_BYTES:
        return [arguments]
    start = 2
    while arguments[0] == b"ZADD" and arguments[start].upper() in _ZADD_OPTIONS:
        start += 1
    length = _WORDS_PER_MEMBER[arguments[0]] * (PART_MEMBERS if size <= MAX_BYTES else 1)
    return [arguments[:start] + part for part in _parts(arguments[start:], length)]


def _parts(arguments: Words, length: int) -> list[Words]:
    return [arguments[start : start + length] for start in range(0, len(arguments), length)]


# ---------------------------------------------------------------------- functions


class Libraries:
    """The function libraries that remain after replaying the files' `FUNCTION` commands."""

    def __init__(self) -> None:
        self._by_name: dict[bytes, LibraryRecord] = {}

    def records(self) -> list[LibraryRecord]:
        return list(self._by_name.values())

    def add(self, record: LibraryRecord) -> None:
        try:
            name = library_name(record.code)
        except RefusedError:  # the cluster will say why it does not load
            name = record.code
        self._by_name[name] = record

    def execute(self, arguments: Words) -> None:
        """Executes `FUNCTION`. Raises `ValueError` or `IndexError` for unknown arguments."""
        match arguments[1].upper(), arguments[2:]:
            case b"LOAD", [*_, code]:
                self.add(LibraryRecord(code))
            case b"DELETE", [name]:
                self._by_name.pop(name, None)
            case b"FLUSH", _:
                self._by_name.clear()
            case b"RESTORE", [payload, *policy]:
                if b"FLUSH" in map(bytes.upper, policy):
                    self._by_name.clear()
                for record in read_libraries(payload):
                    self.add(record)
            case _:
                raise ValueError(arguments[1])
