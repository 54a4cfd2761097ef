"""Translates records and replicated Redis commands into the commands that an import sends.

A command from the replication stream is replayed only if it is known to produce identical bytes in
Redis and Quorate. For any other command, the import fetches the written keys from the source again.
A command from a later Redis release is therefore slower to import, but never imported incorrectly.
"""

from itertools import chain
from typing import Final

from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.commands.hashes.field_expiry import LATEST_FIELD_DEADLINE_MS
from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.kv.definitions.access import WRITE
from quorate.kv.definitions.parsing import parse_count
from quorate.kv.errors import RefusedError
from quorate.kv.parts import length_of_few
from quorate.protocol.stream_ids import format_id
from quorate.rdb.values import ConsumerItem, EntryItem, GroupItem, HistoryItem, StreamItem
from quorate.transfer.calls import expire_fields, on_stream, parse, simplified
from quorate.transfer.rdb import DEDUPLICATION, NO_EVICTION
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    ListRecord,
    OversizedRecord,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
    StringRecord,
    UnsupportedRecord,
)

Words = list[bytes]

STRING_PIECE_BYTES: Final = 1024 * 1024
"""A longer string grows by `APPEND`, which can build a value longer than any single argument."""
NO_STREAMS = "the cluster has no streams before feature level 7; see `quorate upgrade`"

Key = tuple[int, bytes]
"""A database number and a key name."""

MAX_WORDS = 90_000
MAX_BYTES = 32 * 1024 * 1024
"""The limits of a command or transaction, low enough that its batch still fits into one request."""

WITHOUT_EFFECT = frozenset(b"PING PUBLISH REPLCONF SCRIPT SPUBLISH".split())
ON_DROPPED_STATE = {b"BLESS": NO_EVICTION, b"XCFGSET": DEDUPLICATION, b"XIDMPRECORD": DEDUPLICATION}
"""These commands change no value. An import drops what they set, as it does in a dump."""
SCRIPTS = frozenset(b"EVAL EVALSHA FCALL".split())
"""Before Redis 7, a server can be configured to replicate a script instead of its writes."""
ON_DATABASES = frozenset(b"FLUSHALL FLUSHDB SWAPDB".split())
ANSWER_ONE = frozenset(b"COPY MOVE PEXPIREAT RENAMENX".split())
"""These commands changed data in the source, so a reply of 0 shows that the cluster differs."""

# The commands that are replayed. This excludes HyperLogLogs (their bytes depend on
# settings and on a cached count), sums of scores and distances (rounding), and results whose order
# Redis does not define.
_REPEATED = frozenset(
    b"""
    APPEND BITFIELD BITOP COPY DECR DECRBY DEL GETDEL GETSET HDEL HINCRBY HMSET HPERSIST HSET INCR
    INCRBY LINSERT LMOVE LPOP LPUSH LPUSHX LREM LSET LTRIM MOVE MSET MSETNX PERSIST PEXPIREAT RENAME
    RENAMENX RPOP RPOPLPUSH RPUSH RPUSHX SADD SDIFFSTORE SET SETBIT SETNX SETRANGE SINTERSTORE SMOVE
    SREM SUNIONSTORE UNLINK ZADD ZDIFFSTORE ZINCRBY ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYRANK
    ZREMRANGEBYSCORE
    """.split()
)
_KEY_OF_INTERNAL = {b"RESTORE-ASKING": 1, b"BITCONVERT": 1, b"BITROAROP": 2}
"""The position of the key that an internal command writes. `COMMAND GETKEYS` may not tell it."""
ON_STREAMS = frozenset(b"XACK XADD XCLAIM XDEL XGROUP XSETID XTRIM".split())
"""Redis replicates all stream changes as these commands, with exact ids, lengths and times."""


# ---------------------------------------------------------------------- records


def why_unsupported(record: KeyRecord, *, has_streams: bool) -> str | None:
    """Returns why a cluster cannot store a record, or None if it can, given high enough limits."""
    if record.database >= DATABASES:
        return f"Quorate supports only databases 0 to {DATABASES - 1}"
    if isinstance(record, StringRecord):
        return _too_long(len(record.value)) if len(record.value) > LARGEST_VALUE_BYTES else None
    if isinstance(record, OversizedRecord):
        return _too_long(record.length)
    if isinstance(record, UnsupportedRecord):
        return f"Quorate does not have the type {record.type_name}"
    if isinstance(record, StreamRecord) and not has_streams:
        return NO_STREAMS
    if isinstance(record, HashRecord) and any(
        deadline_ms > LATEST_FIELD_DEADLINE_MS for deadline_ms in record.field_deadlines_ms.values()
    ):
        return "one of its fields expires after the year 4199, the latest for a field"
    return None


def _too_long(length: int) -> str:
    return f"it has {length:,} bytes, and the string limit is {LARGEST_VALUE_BYTES:,}"


def commands_for(record: KeyRecord, *, may_exist: bool) -> list[Words]:
    """Returns the commands for a supported record.

    Each part of a collection ends with the deadline of the key. If the key expires between two
    parts, the later part recreates it, and the deadline removes it again.

    Args:
        may_exist: whether the cluster may have another value in this key.
    """
    key = record.key
    deadline = None if record.deadline_ms is None else b"%d" % max(1, record.deadline_ms)
    if isinstance(record, StringRecord):
        value, step = record.value, STRING_PIECE_BYTES
        if len(value) <= step:
            arguments = [b"SET", key, value]
            return [arguments if deadline is None else [*arguments, b"PXAT", deadline]]
        commands = [
            [b"APPEND" if start else b"SET", key, value[start : start + step]]
            for start in range(0, len(value), step)
        ]
    else:
        commands = [[b"DEL", key]] if may_exist and record.is_first else []
        commands += [arguments for arguments in _additions(record) if len(arguments) > 2]
    if deadline is not None:
        commands.append([b"PEXPIREAT", key, deadline])
    return commands


def _additions(record: KeyRecord) -> list[Words]:
    key = record.key
    if isinstance(record, ListRecord):
        return [[b"RPUSH", key, *record.elements]]
    if isinstance(record, SetRecord):
        return [[b"SADD", key, *record.members]]
    if isinstance(record, SortedSetRecord):
        pairs = [(b"%r" % score, member) for member, score in record.members]
        return [[b"ZADD", key, *chain.from_iterable(pairs)]]
    if isinstance(record, StreamRecord):
        return [_stream_command(key, item) for item in record.items]
    assert isinstance(record, HashRecord)
    by_deadline: dict[int, Words] = {}
    for field, deadline_ms in record.field_deadlines_ms.items():
        by_deadline.setdefault(max(1, deadline_ms), []).append(field)
    return [
        [b"HSET", key, *chain.from_iterable(record.fields)],
        *[expire_fields(key, b"%d" % ms, fields) for ms, fields in by_deadline.items()],
    ]


def _stream_command(key: bytes, item: StreamItem) -> Words:
    """Returns a command that creates the stream and the group if they are missing."""
    words: list[bytes | int | None]
    match item:
        case EntryItem(entry_id, fields):
            return [b"XADD", key, format_id(entry_id), *fields]
        case HistoryItem(last_id, added, max_deleted_id):
            words = [b"HISTORY", format_id(last_id), added, format_id(max_deleted_id)]
        case GroupItem(name, last_id, read):
            words = [b"GROUP", name, format_id(last_id), read]
        case ConsumerItem(group, name, seen_ms, active_ms, pending):
            words = [b"CONSUMER", group, name, seen_ms, active_ms]
            for entry_id, time_ms, count in pending:
                words += [format_id(entry_id), time_ms, count]
    return [b"QUORATE.XLOAD", key, *map(_word, words)]


def _word(value: bytes | int | None) -> bytes:
    return value if isinstance(value, bytes) else b"%d" % (-1 if value is None else value)


def longest_member(record: KeyRecord) -> bytes:
    """Returns the longest argument, other than the key, that a record needs."""
    if isinstance(record, StringRecord):
        return record.value[:STRING_PIECE_BYTES]
    members: list[bytes] = []
    if isinstance(record, ListRecord):
        members = record.elements
    elif isinstance(record, SetRecord):
        members = record.members
    elif isinstance(record, SortedSetRecord):
        members = [member for member, _ in record.members]
    elif isinstance(record, HashRecord):
        members = list(chain.from_iterable(record.fields))
    elif isinstance(record, StreamRecord):
        members = [*chain.from_iterable(map(_strings_in, record.items))]
    return max(members, key=len, default=b"")


def _strings_in(item: StreamItem) -> list[bytes]:
    if isinstance(item, EntryItem):
        return item.fields
    return [] if isinstance(item, HistoryItem) else [item.name]


# ---------------------------------------------------------------------- Redis commands


def size_of(arguments: Words) -> int:
    return length_of_few(arguments)


def translate(words: Words) -> list[Words] | None:
    """Returns the commands with the same effect; None if the written keys have to be fetched.

    The command's name is in upper case. In the result, a deadline appears only in these three
    forms: `SET key value PXAT ms`, `PEXPIREAT key ms` and `HPEXPIREAT key ms FIELDS ...`.
    """
    try:
        return replayable(simplified(words, None))
    except RefusedError:
        return None


def replayable(commands: list[Words]) -> list[Words] | None:
    """Like `translate`, for commands that are `simplified`."""
    if sum(map(len, commands)) > MAX_WORDS or sum(map(size_of, commands)) > MAX_BYTES:
        return None
    if not commands or commands[0][0] in _REPEATED:
        return commands
    first = commands[0]
    match first:
        case [b"HPEXPIREAT", _, _, b"FIELDS", *_]:
            return commands
        case [b"HPEXPIREAT", key, deadline, _, b"FIELDS", b"1", field]:
            # With several fields, some releases also send those that did not meet the condition.
            return [expire_fields(key, deadline, [field])]
        case [b"XCLAIM", key, group, _, _, claimed, b"TIME", _, b"RETRYCOUNT", b"1", *rest]:
            # A claim of the group's last id is a first delivery. Redis 7.2 does not send the new
            # `entries-read`, and the old value would make the lag permanently wrong. `SETID` marks
            # the value as unknown until the group catches up, or a later Redis release sends it.
            if rest == [b"FORCE", b"JUSTID", b"LASTID", claimed]:
                return [first, [b"XGROUP", b"SETID", key, group, claimed]]
    return commands if first[0] in ON_STREAMS else None


def dropped_state(words: Words) -> bytes | None:
    """Returns the auxiliary field that names the state which a command sets and an import drops."""
    if words[0] != b"XADD":
        return ON_DROPPED_STATE.get(words[0])
    try:
        return DEDUPLICATION if on_stream(words)[1] else None
    except RefusedError:
        return None


def why_no_swap(one: int, other: int) -> str | None:
    """Returns why a cluster cannot follow a `SWAPDB`; None if it can."""
    if (one < DATABASES) == (other < DATABASES):
        return None
    return (
        f"the source has swapped a database with one above {DATABASES - 1}, which Quorate does not "
        "have"
    )


def keys_of(database: int, arguments: Words) -> tuple[list[Key], list[Key]] | None:
    """Returns the keys that a command writes, and those that it only reads; None if unknown.

    Raises:
        RefusedError: the arguments do not show which database `COPY` or `MOVE` writes to.
    """
    name = arguments[0]
    if name == b"MOVE":
        key = parse(arguments[:3])[0][0]  # without the `REPLACE` of later Valkey releases
        return [(database, key), (parse_count(arguments[2]), key)], []
    if name == b"COPY":
        (source, destination), options = parse(arguments)
        other = parse_count(b"%d" % int(options.get("DB", database)))
        return [(other, destination)], [(database, source)]
    if name in _KEY_OF_INTERNAL:
        return [(database, arguments[_KEY_OF_INTERNAL[name]])], []
    if name not in DATA_COMMANDS:
        return None
    used = DATA_COMMANDS[name].used_keys(arguments)
    written = [(database, key) for key, rights in used if rights & WRITE]
    read = [(database, key) for key, rights in used if not rights & WRITE]
    if written:
        return written, read
    return (read, []) if read else None  # PFCOUNT is a read here, and stores a count in Redis
