"""The commands on keys of any type, and on whole databases."""

import re

from quorate.kv.collection import Collection
from quorate.kv.database import Database
from quorate.kv.definition import Family
from quorate.kv.errors import CommandError
from quorate.kv.glob import glob_matches, glob_steps
from quorate.kv.keyspace import DATABASES, Call
from quorate.kv.list_value import List
from quorate.kv.replies import OK, Reply, SimpleString
from quorate.kv.scanning import DEFAULT_COUNT, limit_count, parse_cursor
from quorate.kv.syntax import parse_integer
from quorate.kv.values import String, copy_of, type_of, wrong_type

KEYS = Family("generic", "Keys and databases")
INTERNAL = Family("internal")
"""What a node itself asks for."""

_USUAL_RANGE_BYTES = 256 * 1024
_MAX_KEYS = 50_000
"""In a larger database, `KEYS` would take more than about 20 ms."""
_MAX_COPIED = 100_000
"""A value with more members would take `COPY` more than about 20 ms."""
_MAX_MATCHED = 5_000
"""The same for keys that have to be compared with more than the plain beginning of a pattern."""
_SCANNED_STEPS = 8
_plain_beginning = re.compile(rb"[^*?\[\\]*").match


@KEYS.command(
    "EXISTS key [key ...]",
    "readonly fast",
    "How many of the keys exist; one that is named twice counts twice.",
    keys="-",
)
def exists(call: Call, *keys: bytes) -> Reply:
    return sum(call.database.get(key) is not None for key in keys)


@KEYS.command(
    "DEL key [key ...]", "write", "Removes keys at one instant. Answers how many existed."
)
def del_(call: Call, *keys: bytes) -> Reply:
    return sum([call.database.delete(key) for key in keys])


@KEYS.command("UNLINK key [key ...]", "write fast", "The same as `DEL`.", level=2)
def unlink(call: Call, *keys: bytes) -> Reply:
    return del_(call, *keys)


@KEYS.command(
    "TOUCH key [key ...]",
    "readonly fast",
    "How many of the keys exist, as `EXISTS`.",
    level=2,
    keys="-",
)
def touch(call: Call, *keys: bytes) -> Reply:
    return exists(call, *keys)


@KEYS.command(
    "RENAME key newkey",
    "write",
    "Gives a value another key, with its time to live, and replaces what that key had. Answers OK.",
    level=2,
    keys="rw w",
)
def rename(call: Call, key: bytes, newkey: bytes) -> Reply:
    if call.database.get(key) is None:
        raise CommandError("no such key")
    if key != newkey:
        call.database.rename(key, newkey)
    return OK


@KEYS.command(
    "RENAMENX key newkey",
    "write fast",
    "The same if the other key does not exist. Answers 1, or 0 if it does.",
    level=2,
    keys="rw w",
)
def renamenx(call: Call, key: bytes, newkey: bytes) -> Reply:
    if call.database.get(key) is None:
        raise CommandError("no such key")
    if call.database.get(newkey) is not None:
        return 0
    call.database.rename(key, newkey)
    return 1


def _other_database(call: Call, number: int) -> Database:
    if not 0 <= number < DATABASES:
        raise CommandError("DB index is out of range")
    return call.keyspace.databases[number]


@KEYS.command(
    "COPY source destination [DB destination-db] [REPLACE]",
    "write denyoom",
    "Copies a value with its time to live. Answers 1, or 0 if there is none, or if the other key "
    "exists and REPLACE is not given.",
    level=3,
    keys="r w",
)
def copy(call: Call, source: bytes, destination: bytes) -> Reply:
    database, options = call.database, call.options
    number = options.get("DB")
    other = _other_database(call, number) if isinstance(number, int) else database
    if other is database and source == destination:
        raise CommandError("source and destination objects are the same")
    value = database.get(source)
    if value is None or ("REPLACE" not in options and other.get(destination) is not None):
        return 0
    if not isinstance(value, String) and len(value) > _MAX_COPIED:
        raise CommandError(f"COPY takes values of up to {_MAX_COPIED} members, this has more")
    other.set(destination, copy_of(value), database.deadline(source))
    return 1


@KEYS.command(
    "MOVE key db",
    "write fast",
    "Moves a key to another database, with its time to live. Answers 1, or 0 if it does not exist, "
    "or exists there too.",
    level=3,
    keys="rw",
)
def move(call: Call, key: bytes, db: int) -> Reply:
    other = _other_database(call, db)
    if other is call.database:
        raise CommandError("source and destination objects are the same")
    if call.database.get(key) is None or other.get(key) is not None:
        return 0
    call.database.move(key, other)
    return 1


@KEYS.command("DBSIZE", "readonly fast", "The number of keys in the database.")
def dbsize(call: Call) -> Reply:
    return len(call.database)


@INTERNAL.command("MEMORY", "readonly", "The computed memory of all keys, and its limit.")
def memory(call: Call) -> Reply:
    return call.keyspace.size, call.keyspace.max_memory


@INTERNAL.command(
    "REPLIES key [key ...]", "readonly", "A guess at the bytes that are read of keys."
)
def replies(call: Call, *keys: bytes) -> Reply:
    return sum(
        max(value.content_bytes // len(value), min(value.content_bytes, _USUAL_RANGE_BYTES))
        if isinstance(value, Collection)
        else len(value or b"")
        for value in map(call.database.get, keys)
    )


@INTERNAL.command("ELEMENT key", "readonly", "A guess at the bytes of an element that is moved.")
def element(call: Call, key: bytes) -> Reply:
    value = call.database.get(key)
    if not isinstance(value, List):
        return 0
    first, last = value.end(is_left=True), value.end(is_left=False)
    return max(len(first), len(last), value.content_bytes // len(value))


@INTERNAL.command("KEYSPACE", "readonly", "The `Counts` of each database.")
def keyspace(call: Call) -> Reply:
    return [database.counts() for database in call.keyspace.databases]


@INTERNAL.command(
    "WATCH key [key ...]", "fast @transaction", "The `Watched` of each key.", keys="-"
)
def watch(call: Call, *keys: bytes) -> Reply:
    index, database = call.keyspace.clock.index, call.database
    return [(index, database.get(key) is not None) for key in keys]


# `QUORATE.READ` has the name and the categories of `GET` here, so the same rules allow it.
@INTERNAL.command(
    "GET key [key ...]", "readonly fast @string", "The index of the last entry, and strings."
)
def read(call: Call, *keys: bytes) -> Reply:
    found = [call.database.get(key) for key in keys]
    values = [value for value in found if value is None or isinstance(value, String)]
    if len(values) < len(found):
        raise wrong_type()
    call.check_reply(sum(len(value) for value in values if value is not None))
    return [call.keyspace.clock.index, [None if v is None else bytes(v) for v in values]]


# `QUORATE.TYPE` is allowed by the rules for `TYPE`.
@INTERNAL.command(
    "TYPE key [key ...]", "readonly fast @keyspace", "The last index, and types.", keys="-"
)
def types(call: Call, *keys: bytes) -> Reply:
    return [call.keyspace.clock.index, [_type(call, key) for key in keys]]


@INTERNAL.command("LENGTHS key [key ...]", "readonly", "The total length of some strings.")
def lengths(call: Call, *keys: bytes) -> Reply:
    values = [call.database.get(key) for key in keys]
    return sum(len(value) for value in values if isinstance(value, String))


def _type(call: Call, key: bytes) -> str:
    value = call.database.get(key)
    return "none" if value is None else type_of(value)


@KEYS.command(
    "TYPE key",
    "readonly fast",
    "The type of a value: string, list, hash, set or zset; none if the key does not exist.",
    level=2,
    keys="-",
)
def type_of_key(call: Call, key: bytes) -> Reply:
    return SimpleString(_type(call, key))


@KEYS.command(
    "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]",
    "readonly",
    "Goes through all keys, some at a time. Begin with cursor 0, and go on with the one that is "
    "answered, until that is 0.",
    level=2,
    is_slow=True,
)
def scan(call: Call, cursor: bytes) -> Reply:
    start, options = parse_cursor(cursor), call.options
    count = options.get("COUNT", DEFAULT_COUNT)
    pattern, type_ = options.get("MATCH"), options.get("TYPE")
    assert isinstance(count, int)
    count = limit_count(count, pattern if isinstance(pattern, bytes) else b"")
    following, keys = call.database.scan(start, count)
    if call.is_scripted:
        call.spend(_SCANNED_STEPS * min(count, len(call.database)))
        call.spend(glob_steps(pattern, keys) if isinstance(pattern, bytes) else 0)
    if isinstance(pattern, bytes):
        keys = [key for key in keys if glob_matches(pattern, key)]
    if isinstance(type_, bytes):
        wanted = type_.lower().decode(errors="replace")
        keys = [key for key in keys if _type(call, key) == wanted]
    return [b"%d" % following, keys]


@KEYS.command(
    "KEYS pattern",
    "readonly @dangerous",
    "All keys that a pattern describes. In a large database it is refused: use SCAN.",
    level=2,
    is_slow=True,
)
def keys(call: Call, pattern: bytes) -> Reply:
    plain = _plain_beginning(pattern)
    assert plain is not None  # it may be empty
    start, rest = plain[0], pattern[plain.end() :]
    database = call.database
    if len(database) <= _MAX_KEYS:
        found = database.beginning_with(start)
        if rest != b"*" and len(found) <= _MAX_MATCHED:
            if call.is_scripted:
                call.spend(glob_steps(rest, found))
            found = [key for key in found if glob_matches(rest, key[len(start) :])]
            rest = b"*"
        if rest == b"*":
            call.check_reply(sum(map(len, found)))
            return found
    raise CommandError("the database is too large for KEYS: use SCAN")


@KEYS.command("RANDOMKEY", "readonly", "A random key, or nil.", level=2)
def randomkey(call: Call) -> Reply:
    return call.database.random_key(call.random().below)


@KEYS.command(
    "FLUSHALL [ASYNC | SYNC]",
    "write @dangerous",
    "Removes all keys of all databases. Answers OK.",
    level=2,
)
def flushall(call: Call) -> Reply:
    call.keyspace.clear()
    return OK


@KEYS.command(
    "FLUSHDB [ASYNC | SYNC]",
    "write @dangerous",
    "Removes all keys of the database. Answers OK.",
    level=2,
)
def flushdb(call: Call) -> Reply:
    call.keyspace.clear(call.database)
    return OK


@KEYS.command(
    "SWAPDB index1 index2",
    "write fast @dangerous",
    "Lets two databases change their numbers, for all connections at once. Answers OK.",
    level=2,
)
def swapdb(call: Call, first: bytes, second: bytes) -> Reply:
    numbers = []
    for which, word in (("first", first), ("second", second)):
        try:
            numbers.append(parse_integer(word))
        except CommandError:
            raise CommandError(f"invalid {which} DB index") from None
    if not all(0 <= number < DATABASES for number in numbers):
        raise CommandError("DB index is out of range")
    call.keyspace.swap(*numbers)
    return OK
