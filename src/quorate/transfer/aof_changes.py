"""Converts the commands in an append-only file into commands for a cluster.

`translation.translate` does this for a live source, and handles some commands by having their keys
fetched from that source. A file has no server to fetch from. This module therefore rewrites those
commands into a form that is `replayable`, or lets the cluster compute their results itself.
"""

from collections.abc import Iterator
from typing import NamedTuple, Protocol

from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.commands.hashes.field_expiry import NO_DEADLINE, is_met
from quorate.kv.commands.sorted_sets.basic import zadd_option
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.shebang import library_name
from quorate.kv.errors import RefusedError
from quorate.rdb.values import PART_MEMBERS
from quorate.transfer.calls import deadline_of_restore, expire_fields, simplified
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
    keys_of,
    replayable,
    size_of,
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
REWRITE_REMOVES_IT = "a rewrite (BGREWRITEAOF) removes that command"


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
        RefusedError: the arguments are invalid, and do not show the command's keys.
        SourceError: the `RESTORE` payload is damaged.
    """
    commands: list[Words] = []
    try:
        if arguments[0] in {b"RESTORE", b"RESTORE-ASKING"}:
            yield from _restored(database, arguments, now_ms, cluster)
            return
        commands = simplified(arguments, now_ms)
        problem = NO_STREAMS if arguments[0] in ON_STREAMS and not cluster.has_streams else None
    except RefusedError as error:
        if keys_of(database, arguments) is None:
            raise
        problem = why_not(arguments, error)
    if problem is not None:
        written, _ = keys_of(database, arguments) or ([], [])
        yield CommandEffect([], written, [], problem)
        return
    for command in commands:
        for plain in _rewritten(database, command, cluster):
            for part in _in_parts(plain):
                yield from map(_within_databases, _changes_of_plain(database, part))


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
        raise syntax_error() if name in DATA_COMMANDS else UnknownCommandError
    written, read = keys
    commands = [arguments] if name in _COMPUTED else replayable([arguments])
    if commands is None or len(arguments) > MAX_WORDS:
        yield CommandEffect([], written, [], why_not(arguments))
    elif name in _MOVING:
        source, destination = written
        yield CommandEffect(commands, [destination], [source])
        if source != destination:  # the key is gone even if the cluster rejects the move
            yield CommandEffect([[b"DEL", source[1]]], [source], [])
    elif name in _REPLACING and (name != b"SET" or arguments[3:] != [b"KEEPTTL"]):
        used = DATA_COMMANDS[name].used_keys(arguments) if name not in {b"SET", b"DEL"} else []
        names = [key for key, _ in used]
        yield CommandEffect(commands, written, read + [k for k in written if names.count(k[1]) > 1])
    else:
        yield CommandEffect(commands, written, read + written)


def why_not(arguments: Words, error: RefusedError | None = None) -> str:
    """Explains that a command cannot be replayed, and names the remedy."""
    reason = "" if error is None else f" ({error.text})"
    return f"Quorate cannot replay its {arguments[0].decode()}{reason}; {REWRITE_REMOVES_IT}"


def _restored(
    database: int, arguments: Words, now_ms: int, cluster: Destination
) -> Iterator[CommandEffect]:
    deadline_ms, name, payload = deadline_of_restore(arguments, now_ms), arguments[1], arguments[3]
    keys = [(database, name)]
    for record in read_dump(payload, database=database, key=name, deadline_ms=deadline_ms):
        assert isinstance(record, KeyRecord)
        problem = why_unsupported(record, has_streams=cluster.has_streams)
        commands = [] if problem else commands_for(record, may_exist=True)
        yield CommandEffect(commands, keys, [] if record.is_first else keys, problem)


# ---------------------------------------------------------------------- rewriting


def _rewritten(database: int, arguments: Words, cluster: Destination) -> list[Words]:
    """Splits a `simplified` command by key, and resolves what depends on the fields' deadlines."""
    match arguments:
        case [b"SET", name, value, *expiry]:
            return _set(name, value, expiry)
        case [b"DEL" | b"UNLINK" | b"GETDEL", *names]:
            return [[b"DEL", name] for name in names]
        case [b"MSET" | b"MSETNX", *pairs]:
            return [each for name, value in _parts(pairs, 2) for each in _set(name, value, [])]
        case [b"HSETEX", name, b"KEEPTTL", b"FIELDS", _, *pairs]:
            fields = pairs[::2]
            old = zip(fields, cluster.field_deadlines((database, name), fields), strict=True)
            kept = [expire_fields(name, b"%d" % ms, [f]) for f, ms in old if ms is not None]
            return [[b"HSET", name, *pairs], *kept]
        case [b"HPEXPIREAT", name, deadline, b"FIELDS", _, *fields]:
            pass
        case [b"HPEXPIREAT", name, deadline, *rest]:
            marker, new_ms = rest.index(b"FIELDS"), int(deadline)
            conditions, fields = rest[:marker], rest[marker + 2 :]
            old = zip(fields, cluster.field_deadlines((database, name), fields), strict=True)
            fields = [
                field
                for field, ms in old
                if all(is_met(each, ms or NO_DEADLINE, new_ms) for each in conditions)
            ]
        case _:
            return [arguments]
    return [expire_fields(name, deadline, part) for part in _parts(fields, PART_MEMBERS)]


def _set(name: bytes, value: bytes, expiry: Words) -> list[Words]:
    if len(value) <= STRING_PIECE_BYTES:
        return [[b"SET", name, value, *expiry]]
    first, *others = commands_for(StringRecord(database=0, key=name, value=value), may_exist=True)
    return [[*first, *expiry], *others]


def _in_parts(arguments: Words) -> list[Words]:
    """Splits a command that has more members than fit into one request."""
    if arguments[0] not in _WORDS_PER_MEMBER:
        return [arguments]
    size = size_of(arguments)
    if len(arguments) <= 2 * PART_MEMBERS and size <= MAX_BYTES:
        return [arguments]
    start = 2
    while arguments[0] == b"ZADD" and zadd_option(arguments[start]):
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
        """Executes `FUNCTION`. Raises `RefusedError` for unknown arguments."""
        match [word.upper() for word in arguments[1:]]:
            case [b"LOAD", *options, _] if set(options) <= {b"REPLACE"}:
                self.add(LibraryRecord(arguments[-1]))
            case [b"DELETE", _]:
                self._by_name.pop(arguments[2], None)
            case [b"FLUSH"] | [b"FLUSH", b"ASYNC" | b"SYNC"]:
                self._by_name.clear()
            case [b"RESTORE", _, *policy] if policy in ([], [b"APPEND"], [b"REPLACE"], [b"FLUSH"]):
                if policy == [b"FLUSH"]:
                    self._by_name.clear()
                for record in read_libraries(arguments[2]):
                    self.add(record)
            case _:
                raise syntax_error()
