"""Translates records and replicated Redis commands into the commands that an import sends.

A command from the replication stream is replayed only if it is known to produce identical bytes in
Redis and Quorate. For any other command, the import fetches the written keys from the source again.
A command from a later Redis release is therefore slower to import, but never imported incorrectly.

Redis replicates a command only if it changed something, and replaces random or blocking commands by
their effects. This module removes conditions such as `NX`, because they were already met, and
because the cluster's expiry times differ from the source's during an import.
"""

from collections import Counter
from itertools import chain
from typing import Final

from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.commands.hashes.field_expiry import LATEST_FIELD_DEADLINE_MS
from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.kv.definitions.access import WRITE
from quorate.kv.parts import length_of_few
from quorate.protocol.stream_ids import format_id
from quorate.rdb.values import ConsumerItem, EntryItem, GroupItem, HistoryItem, StreamItem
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
SCRIPTS = frozenset(b"EVAL EVALSHA FCALL".split())
"""Before Redis 7, a server can be configured to replicate a script instead of its writes."""
ON_DATABASES = frozenset(b"FLUSHALL FLUSHDB SWAPDB".split())
ANSWER_ONE = frozenset(b"COPY MOVE PEXPIREAT RENAMENX".split())
"""These commands changed data in the source, so a reply of 0 shows that the cluster differs."""

# The commands that are replayed unchanged. This excludes HyperLogLogs (their bytes depend on
# settings and on a cached count), sums of scores and distances (rounding), and results whose order
# Redis does not define.
_REPEATED = frozenset(
    b"""
    APPEND BITFIELD BITOP COPY DECR DECRBY DEL GETDEL GETSET HDEL HINCRBY HMSET HPERSIST HSET INCR
    INCRBY LINSERT LMOVE LPOP LPUSH LPUSHX LREM LSET LTRIM MOVE MSET MSETNX PERSIST RENAME RENAMENX
    RPOP RPOPLPUSH RPUSH RPUSHX SADD SDIFFSTORE SETBIT SETNX SETRANGE SINTERSTORE SMOVE SREM
    SUNIONSTORE UNLINK ZADD ZDIFFSTORE ZINCRBY ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE
    """.split()
)
ON_STREAMS = frozenset(b"XACK XADD XCLAIM XDEL XGROUP XSETID XTRIM".split())
"""Redis replicates all stream changes as these commands, with exact ids, lengths and times."""
_CONDITIONS = frozenset(b"FNX FXX GET GT LT NX XX".split())
_IGNORED_OF_STREAMS = {b"NOMKSTREAM": 1, b"KEEPREF": 1, b"LIMIT": 2, b"IDMPAUTO": 2, b"IDMP": 3}
"""The `XADD` and `XTRIM` options that do not affect a replica's entries, with their word counts."""
_MAX_OPTION_WORDS = 8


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


def expire_fields(key: bytes, deadline_ms: bytes, fields: Words) -> Words:
    return [b"HPEXPIREAT", key, deadline_ms, b"FIELDS", b"%d" % len(fields), *fields]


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
    if len(words) > MAX_WORDS or size_of(words) > MAX_BYTES:
        return None
    if words[0] in _REPEATED:
        return [words]
    if words[0] in ON_STREAMS:
        return _on_stream(words)
    match words:
        case [b"SET", key, value, *options]:
            return _set([key, value], options)
        case [b"MSETEX", count, *rest] if count.isdigit():
            end = 2 * int(count)
            return _set(rest[:end], rest[end:])
        case [b"DELEX" | b"DELIFEQ", key, *_]:
            return [[b"DEL", key]]
        case [b"PEXPIREAT", key, deadline, *_]:
            return [[b"PEXPIREAT", key, deadline]]
    return _on_hash(words)


def _set(pairs: Words, options: Words) -> list[Words] | None:
    rest = _without_conditions(options)
    match rest:
        case [] | [b"KEEPTTL"] | [b"PXAT", _]:
            return [[b"SET", *pairs[at : at + 2], *rest] for at in range(0, len(pairs), 2)]
    return None


def _on_hash(words: Words) -> list[Words] | None:
    match words:
        case [b"HGETDEL", key, marker, _, *fields] if marker.upper() == b"FIELDS":
            return [[b"HDEL", key, *fields]]
        case [b"HSETNX", *arguments]:
            return [[b"HSET", *arguments]]
        case [b"HPEXPIREAT", key, deadline, marker, _, *fields] if marker.upper() == b"FIELDS":
            return [expire_fields(key, deadline, fields)]
        case [b"HPEXPIREAT", key, deadline, _, marker, b"1", field] if marker.upper() == b"FIELDS":
            # With several fields, some releases also send those that did not meet the condition.
            return [expire_fields(key, deadline, [field])]
        case [b"HSETEX", key, *rest] if b"FIELDS" in map(bytes.upper, rest[:_MAX_OPTION_WORDS]):
            options, pairs = split_at_fields(rest)
            match _without_conditions(options):
                case []:
                    return [[b"HSET", key, *pairs]]
                case [b"PXAT", deadline]:
                    return [[b"HSET", key, *pairs], expire_fields(key, deadline, pairs[::2])]
    return None


def split_at_fields(arguments: Words) -> tuple[Words, Words]:
    """Returns the words before `FIELDS count` and those after it, or raises `ValueError`."""
    marker = [word.upper() for word in arguments[:_MAX_OPTION_WORDS]].index(b"FIELDS")
    return arguments[:marker], arguments[marker + 2 :]


def _on_stream(words: Words) -> list[Words] | None:
    match words:
        case [b"XADD" | b"XTRIM", *_]:
            return _with_exact_trimming(words)
        case [b"XCLAIM", key, group, _, _, claimed, *_, b"1", b"FORCE", b"JUSTID", b"LASTID", last]:
            # A claim of the group's last id is a first delivery. Redis 7.2 does not send the new
            # `entries-read`, and the old value would make the lag permanently wrong. `SETID` marks
            # the value as unknown until the group catches up, or a later Redis release sends it.
            return [words, [b"XGROUP", b"SETID", key, group, last]] if claimed == last else [words]
    return [words]


def _with_exact_trimming(words: Words) -> list[Words] | None:
    """Removes the options that replicas ignore.

    Redis replicates `~` as exact trimming, but leaves `LIMIT` in the command.
    """
    kept, at = words[:2], 2
    while at < len(words) and words[at].isalpha():  # options are alphabetic, and ids are not
        option = words[at].upper()
        if option in {b"MAXLEN", b"MINID"} and words[at + 1 : at + 2] != [b"~"]:
            end = at + 2 + (words[at + 1 : at + 2] == [b"="])
            kept, at = kept + words[at:end], end
        elif option in _IGNORED_OF_STREAMS:
            at += _IGNORED_OF_STREAMS[option]
        else:
            return None
    return [kept + words[at:]]


def has_deduplication(words: Words) -> bool:
    """Whether a command is `XADD` with `IDMP` or `IDMPAUTO`, which `translate` removes."""
    if words[0] != b"XADD" or (translated := _with_exact_trimming(words)) is None:
        return False
    removed = Counter(words) - Counter(translated[0]) if translated != [words] else ()
    return any(word.upper() in {b"IDMP", b"IDMPAUTO"} for word in removed)


def _without_conditions(options: Words) -> Words:
    return [word for word in map(bytes.upper, options) if word not in _CONDITIONS]


def why_no_swap(one: int, other: int) -> str | None:
    """Returns why a cluster cannot follow a `SWAPDB`; None if it can."""
    if (one < DATABASES) == (other < DATABASES):
        return None
    return (
        f"the source has swapped a database with one above {DATABASES - 1}, which Quorate does not "
        "have"
    )


def keys_of(database: int, arguments: Words) -> tuple[list[Key], list[Key]] | None:
    """Returns the keys that a command writes, and those that it only reads; None if unknown."""
    name = arguments[0]
    if name == b"MOVE":
        return [(database, arguments[1]), (int(arguments[2]), arguments[1])], []
    if name == b"COPY":
        options = [word.upper() for word in arguments[3:]]
        named = [int(options[n + 1]) for n, word in enumerate(options) if word == b"DB"]
        return [([database, *named][-1], arguments[2])], [(database, arguments[1])]
    if name == b"RESTORE-ASKING":
        return [(database, arguments[1])], []
    if name not in DATA_COMMANDS:
        return None
    used = DATA_COMMANDS[name].used_keys(arguments)
    written = [(database, key) for key, rights in used if rights & WRITE]
    read = [(database, key) for key, rights in used if not rights & WRITE]
    if written:
        return written, read
    return (read, []) if read else None  # PFCOUNT is a read here, and stores a count in Redis
