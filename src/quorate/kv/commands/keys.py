"""Commands that operate on keys of any type or on whole databases, and a node's internal reads."""

from collections.abc import Iterable, Sequence
from itertools import chain

from quorate.kv.commands.members import HASHED_PER_STEP, check_replacement
from quorate.kv.commands.name_filter import NameFilter
from quorate.kv.commands.scanning import (
    DEFAULT_COUNT,
    check_count,
    matching,
    parse_cursor,
    scan_pages,
)
from quorate.kv.commands.strings.basic import (
    CHANGE_STEPS,
    KEYS_PER_PART,
    LOOKUP_STEPS,
    UNPACK_STEPS,
    as_reply,
    strings_in,
)
from quorate.kv.data.database import Database
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.feeds import APPEND_STEPS
from quorate.kv.data.hashed_dict import BUCKET_KEYS, in_order
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import String, Value, copy_of, type_of
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels import caps, prices
from quorate.kv.parts import sorted_in_parts
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply, SimpleString
from quorate.slices import in_parts, pause_point

KEYS = Family("generic")
INTERNAL = Family("internal")
"""The reads that a node makes on its own behalf."""

_USUAL_RANGE_BYTES = 256 * 1024
_LONGEST_TYPE = 16
_MAX_SORTED_KEYS = 50_000
"""`KEYS` sorts up to this many keys. Larger results use `SCAN` order, which is much faster."""

_SCANNED_STEPS = 8
_LISTED_STEPS = 3
_ORDERED_STEPS = 3
_SORTED_STEPS = 6
_COPIED_MEMBER_STEPS = 3
_RENAME_STEPS = 40
_CLEAR_STEPS = 100
_DRAWN_KEYS = 1_000
"""`RANDOMKEY` sorts about this many keys."""


def _each(keys: Sequence[bytes]) -> Iterable[bytes]:
    """Iterates over the keys, with pause points if there are many."""
    if len(keys) <= KEYS_PER_PART:
        return keys
    return chain.from_iterable(in_parts(keys, KEYS_PER_PART))


@KEYS.command(
    "EXISTS key [key ...]",
    "readonly fast",
    "Returns how many of the keys exist. A key that is listed twice counts twice.",
    keys="-",
    inspects=True,
)
def exists(context: Context, *keys: bytes) -> Reply:
    database = context.database
    if len(keys) == 1:
        return int(database.size_of(keys[0]) is not None)
    context.spend(LOOKUP_STEPS * len(keys))
    return sum(database.size_of(key) is not None for key in _each(keys))


@KEYS.command("DEL key [key ...]", "write", "Deletes keys atomically. Returns how many existed.")
def del_(context: Context, *keys: bytes) -> Reply:
    context.spend(CHANGE_STEPS * len(keys))
    if len(keys) == 1:
        return int(context.delete(keys[0]))
    return sum(context.delete(key) for key in _each(keys))


@KEYS.command("UNLINK key [key ...]", "write fast", "The same as `DEL`.", level=2)
def unlink(context: Context, *keys: bytes) -> Reply:
    return del_(context, *keys)


@KEYS.command(
    "TOUCH key [key ...]",
    "readonly fast",
    "Like `EXISTS`, but also protects the keys from eviction as a read does.",
    level=2,
    keys="-",
)
def touch(context: Context, *keys: bytes) -> Reply:
    return exists(context, *keys)


@KEYS.command(
    "RENAME key newkey",
    "write",
    "Renames a key, keeping its TTL and overwriting `newkey` if that exists. Returns OK.",
    level=2,
    keys="rw w",
)
def rename(context: Context, key: bytes, newkey: bytes) -> Reply:
    if context.database.get(key) is None:
        raise RefusedError("no such key")
    if key != newkey:
        _rename(context, key, newkey)
    return OK


@KEYS.command(
    "RENAMENX key newkey",
    "write fast",
    "Renames a key only if `newkey` does not exist. Returns 1, or 0 if it exists.",
    level=2,
    keys="rw w",
)
def renamenx(context: Context, key: bytes, newkey: bytes) -> Reply:
    if context.database.get(key) is None:
        raise RefusedError("no such key")
    if context.database.get(newkey) is not None:
        return 0
    _rename(context, key, newkey)
    return 1


def _rename(context: Context, key: bytes, newkey: bytes) -> None:
    context.spend(_RENAME_STEPS)
    check_replacement(context, newkey, len(newkey) - len(key))
    _report_replacement(context, context.database, newkey)
    context.database.rename(key, newkey)
    context.notify(EventClass.GENERIC, b"rename_from", key)
    context.notify(EventClass.GENERIC, b"rename_to", newkey)


def _report_replacement(context: Context, database: Database, key: bytes) -> None:
    """As in Redis, a key that `RENAME` or `COPY` is about to replace counts as new."""
    if context.keyspace.notifier.is_active and database.size_of(key) is not None:
        context.notify(EventClass.NEW, b"new", key, database)


def _other_database(context: Context, number: int) -> Database:
    if not 0 <= number < DATABASES:
        raise RefusedError("DB index is out of range")
    return context.keyspace.databases[number]


@KEYS.command(
    "COPY source destination [DB destination-db] [REPLACE]",
    "write denyoom",
    "Copies a value and its TTL. Returns 1, or 0 if the source does not exist, or if the "
    "destination exists and REPLACE is not given.",
    level=3,
    is_slow=True,
    keys="r w",
)
def copy(context: Context, source: bytes, destination: bytes) -> Reply:
    database, options = context.database, context.options
    number = options.get("DB")
    other = _other_database(context, number) if isinstance(number, int) else database
    if other is database and source == destination:
        raise RefusedError("source and destination objects are the same")
    value = database.get(source)
    if value is None or ("REPLACE" not in options and other.get(destination) is not None):
        return 0
    if isinstance(value, String):
        context.spend(_RENAME_STEPS + len(value) // COPIED_PER_STEP)
    else:
        caps.check_copy(context, len(value))
        context.spend(_RENAME_STEPS + _COPIED_MEMBER_STEPS * len(value))
    size = (database.size_of(source) or 0) + len(destination) - len(source)
    context.check_growth(size - (other.size_of(destination) or 0))
    _report_replacement(context, other, destination)
    other.set(destination, copy_of(value), database.deadline(source))
    context.notify(EventClass.GENERIC, b"copy_to", destination, other)
    return 1


@KEYS.command(
    "MOVE key db",
    "write fast",
    "Moves a key and its TTL to another database. Returns 1, or 0 if the key does not exist or "
    "the other database already contains it.",
    level=3,
    keys="rw",
)
def move(context: Context, key: bytes, db: int) -> Reply:
    other = _other_database(context, db)
    if other is context.database:
        raise RefusedError("source and destination objects are the same")
    value = context.database.get(key)
    if value is None or other.get(key) is not None:
        return 0
    copied = len(value) if isinstance(value, String) else 0
    context.spend(_RENAME_STEPS + copied // COPIED_PER_STEP)
    context.database.move(key, other)
    context.notify(EventClass.GENERIC, b"move_from", key)
    context.notify(EventClass.GENERIC, b"move_to", key, other)
    return 1


@KEYS.command("DBSIZE", "readonly fast", "Returns the number of keys in the database.")
def dbsize(context: Context) -> Reply:
    return len(context.database)


@INTERNAL.command("MEMORY", "readonly", "The computed memory of all keys, and its limit.")
def memory(context: Context) -> Reply:
    return context.keyspace.size, context.keyspace.max_memory


@INTERNAL.command(
    "REPLIES key [key ...]", "readonly", "A guess at the bytes that are read of keys."
)
def replies(context: Context, *keys: bytes) -> Reply:
    return sum(
        max(value.content_bytes // len(value), min(value.content_bytes, _USUAL_RANGE_BYTES))
        if isinstance(value, Collection)
        else len(value or b"")
        for value in map(context.database.get, _each(keys))
    )


@INTERNAL.command(
    "ELEMENT key [key ...]",
    "readonly",
    "A guess at the bytes that a write takes from keys: an element, or a block of a stream.",
)
def element(context: Context, *keys: bytes) -> Reply:
    return sum(map(_taken_bytes, map(context.database.get, _each(keys))))


def _taken_bytes(value: Value | None) -> int:
    if isinstance(value, Stream):
        return value.content_bytes // max(1, len(value) - 1)
    if not isinstance(value, List):
        return 0
    first, last = value.end(is_left=True), value.end(is_left=False)
    return max(len(first), len(last), value.content_bytes // len(value))


@INTERNAL.command("AUTHOR reader writer", "fast", "Sets both in `EventStream` for the next write.")
def author(context: Context, reader: bytes, writer: bytes) -> Reply:
    events = context.keyspace.events
    events.reader, events.writer = int(reader), int(writer)
    return OK


def _index_to_watch(context: Context) -> int:
    """Returns the log index after which changes to a watched key abort a transaction.

    Level 1 does not track changes. A node accepts this read as soon as its log contains the entry
    that raises the level, but more level 1 writes may be applied before that entry.
    """
    if context.level < Since.LOGGED_COMMANDS:
        raise RefusedError("the read came before the feature level was raised", code="UNAVAILABLE")
    return context.keyspace.clock.index


@INTERNAL.command(
    "WATCH key [key ...]", "fast @transaction", "The `Watched` of each key.", keys="-"
)
def watch(context: Context, *keys: bytes) -> Reply:
    index, database = _index_to_watch(context), context.database
    return [(index, database.size_of(key) is not None) for key in _each(keys)]


# `QUORATE.READ` is defined with `GET`'s name and categories, so the same ACL rules allow it.
@INTERNAL.command(
    "GET key [key ...]", "readonly fast @string", "The index of the last entry, and strings."
)
def read(context: Context, *keys: bytes) -> Reply:
    return [
        _index_to_watch(context),
        as_reply(context, strings_in(context, keys, is_strict=True)),
    ]


# `QUORATE.TYPE` is allowed by the rules for `TYPE`.
@INTERNAL.command(
    "TYPE key [key ...]", "readonly fast @keyspace", "The last index, and types.", keys="-"
)
def types(context: Context, *keys: bytes) -> Reply:
    return [_index_to_watch(context), [_type(context, key) for key in _each(keys)]]


def _type(context: Context, key: bytes) -> str:
    value = context.database.get(key)
    return "none" if value is None else type_of(value)


@KEYS.command(
    "TYPE key",
    "readonly fast",
    "Returns a value's type: string, list, hash, set, zset or stream; none for a missing key.",
    level=2,
    keys="-",
    inspects=True,
)
def type_of_key(context: Context, key: bytes) -> Reply:
    return SimpleString(_type(context, key))


@KEYS.command(
    "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]",
    "readonly",
    "Iterates over all keys in batches. Start with cursor 0, and pass each returned cursor to the "
    "next call until it is 0 again.",
    level=2,
    is_slow=True,
)
def scan(context: Context, cursor: bytes) -> Reply:
    start, options = parse_cursor(cursor), context.options
    count = options.get("COUNT", DEFAULT_COUNT)
    pattern, type_ = options.get("MATCH"), options.get("TYPE")
    assert isinstance(count, int)
    assert pattern is None or isinstance(pattern, bytes)
    database = context.database

    def read_page(first: int, page_names: int) -> tuple[int, list[bytes]]:
        context.spend(_steps_to_order(database, page_names + BUCKET_KEYS))
        following, keys = database.scan(first, page_names)
        prices.spend_on_scanned_keys(context, page_names, pattern, keys)
        if pattern is not None:
            keys = matching(context, pattern, keys)
        if isinstance(type_, bytes):
            context.spend(UNPACK_STEPS * len(keys))
            wanted = type_[:_LONGEST_TYPE].lower().decode(errors="replace")
            keys = [key for key in _each(keys) if _type(context, key) == wanted]
        return following, keys

    return scan_pages(context, start, check_count(count), pattern or b"", read_page)


def _steps_to_order(database: Database, count: int) -> int:
    """Returns the cost of going through this many keys in order."""
    stored, size = database.stored
    return min(count, stored) * (_SCANNED_STEPS + size // max(1, stored) // HASHED_PER_STEP)


@KEYS.command(
    "KEYS pattern",
    "readonly @dangerous",
    "Returns all keys that match a pattern. It blocks other commands, so prefer SCAN.",
    level=2,
    is_slow=True,
)
def keys(context: Context, pattern: bytes) -> Reply:
    database, name_filter = context.database, NameFilter(pattern)
    caps.check_keys(context)
    stored, size = database.stored
    context.spend(_LISTED_STEPS * stored + size // HASHED_PER_STEP)
    groups: list[list[bytes]] = []
    for bucket in database.buckets():
        pause_point()
        if candidates := name_filter.candidates(bucket):
            groups.append(database.existing(candidates))
    if name_filter.rest != b"*":
        caps.check_matched_keys(context, groups)
        prices.spend_on_matched_keys(context, name_filter.rest, groups)
    name_filter.narrow(context, groups)
    return _ordered(context, groups)


def _ordered(context: Context, groups: list[list[bytes]]) -> list[bytes]:
    """Combines keys from several buckets into a reply, in the same order on all nodes."""
    count = sum(map(len, groups))
    is_sorted = count <= _MAX_SORTED_KEYS
    context.spend((_SORTED_STEPS if is_sorted else _ORDERED_STEPS) * count)
    found: list[bytes] = []
    size = 0
    for group in groups:
        pause_point()
        size += sum(map(len, group))
        context.check_reply(size)
        found += group if is_sorted else in_order(group)
        group.clear()
    return sorted_in_parts(found) if is_sorted else found


@KEYS.command("RANDOMKEY", "readonly", "Returns a random key, or nil.", level=2)
def randomkey(context: Context) -> Reply:
    context.spend(_steps_to_order(context.database, _DRAWN_KEYS))
    return context.database.random_key(context.random().below)


def _steps_to_keep(context: Context, databases: list[Database]) -> int:
    """Returns the cost, for a flush or swap, of moving the kept keys and appending to feeds."""
    keyspace = context.keyspace
    lasting = sum([len(each.lasting) for each in databases]) if keyspace.keeps_lasting else 0
    feeds = len(keyspace.feeds.table.by_stream)
    return 2 * _RENAME_STEPS * lasting + (_RENAME_STEPS + 2 * APPEND_STEPS) * feeds


@KEYS.command(
    "FLUSHALL [ASYNC | SYNC]",
    "write @dangerous",
    "Deletes all keys in all databases, except those of feeds and of Quorate's locks. Returns OK.",
    level=2,
)
def flushall(context: Context) -> Reply:
    context.spend(3 * _CLEAR_STEPS + _steps_to_keep(context, context.keyspace.databases))
    context.keyspace.clear(changes_all=context.level < Since.WATCHES_SURVIVE_FLUSH)
    return OK


@KEYS.command(
    "FLUSHDB [ASYNC | SYNC]",
    "write @dangerous",
    "Deletes all keys in the database, except those of feeds and of Quorate's locks. Returns OK.",
    level=2,
)
def flushdb(context: Context) -> Reply:
    context.spend(_CLEAR_STEPS + _steps_to_keep(context, [context.database]))
    context.keyspace.clear(
        context.database, changes_all=context.level < Since.WATCHES_SURVIVE_FLUSH
    )
    return OK


@KEYS.command(
    "SWAPDB index1 index2",
    "write fast @dangerous",
    "Swaps two databases, for all connections at once. Returns OK.",
    level=2,
)
def swapdb(context: Context, first: bytes, second: bytes) -> Reply:
    numbers = []
    for which, argument in (("first", first), ("second", second)):
        try:
            numbers.append(parse_integer(argument))
        except RefusedError:
            raise RefusedError(f"invalid {which} DB index") from None
    if not all(0 <= number < DATABASES for number in numbers):
        raise RefusedError("DB index is out of range")
    one, other = [context.keyspace.databases[number] for number in numbers]
    context.spend(_RENAME_STEPS + _steps_to_keep(context, [one, other]))
    changes_nothing = one is other or not (one.size or other.size)
    if context.level < Since.WATCHES_SURVIVE_FLUSH or not changes_nothing:
        context.keyspace.swap(*numbers)
    return OK
