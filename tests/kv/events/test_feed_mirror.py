"""A feed misses no change: a mirror that learns only from its entries equals the data.

The mirror reads a key only when an entry names it, and checks the entry's type and value then.
"""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import KEYS, call, flat, keys
from tests.kv.examples import few_examples
from tests.kv.like_redis import test_all_types, test_conditional, test_strings
from tests.kv.like_redis.generated import streams
from tests.kv.limits.test_undo import run_undone
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.keyspace import FREED_PER_MS
from quorate.kv.formats.entries import LoggedCommand
from quorate.protocol.replies import ErrorReply

STREAM = b"quorate:feed:"
DATABASES = (0, 1)
one_of = st.sampled_from

short_lives = st.one_of(
    call("PEXPIRE", keys, one_of([1, 2])),
    call("HPEXPIRE", keys, one_of([1, 2]), "FIELDS", one_of([(1, "a"), (2, "a", "b")])),
)
WRITES = {
    "SET a 5": """SET a 1; SET a 1 PX 9; SET a 1 PXAT 1; SETNX c 1; SETEX a 9 1; PSETEX a 9 1;
        MSET a 1 c 2; MSETNX c 1; MSETEX 1 a 1 PX 9; GETSET a 1; GETDEL a; GETEX a PX 9;
        GETEX a PERSIST; GETEX a PXAT 1; APPEND a 1; SETRANGE a 3 1; INCR a; DECR a; INCRBY a 2;
        DECRBY a 2; INCRBYFLOAT a 1.5; SETBIT a 0 1; SETBIT a 99 0; BITFIELD a SET u8 99 0;
        BITOP NOT b a; BITOP NOT a c; DELEX a; DELIFEQ a 5; PFADD c 1; PFMERGE c""",
    "RPUSH a 1 2": """LPUSH a 1; RPUSH a 1; LPUSHX a 1; RPUSHX a 1; LPOP a; RPOP a 2; LSET a 0 7;
        LINSERT a AFTER 1 7; LREM a 0 1; LTRIM a 1 1; LTRIM a 1 0; LMOVE a a LEFT RIGHT;
        RPOPLPUSH a c; LMPOP 1 a LEFT; BLPOP a 0; BRPOP a 0; BLMOVE a c LEFT LEFT 0;
        BRPOPLPUSH a c 0; BLMPOP 0 1 a LEFT; SORT a STORE b; SORT c STORE a""",
    "HSET a a 1 b 2": """HSET a a 2; HMSET a a 2; HSETNX a c 1; HSETNX a a 3; HDEL a a; HDEL a a b;
        HDEL a b; HINCRBY a a 1; HINCRBYFLOAT a a 1.5; HEXPIRE a 9 FIELDS 1 a;
        HPEXPIRE a 0 FIELDS 2 a b; HEXPIREAT a 1 FIELDS 1 b; HPEXPIREAT a 1 FIELDS 1 a;
        HPERSIST a FIELDS 1 a; HGETDEL a FIELDS 2 a b; HGETEX a PX 9 FIELDS 1 a;
        HSETEX a PX 9 FIELDS 1 a 2; HSETEX a PXAT 1 FIELDS 1 a 2""",
    "SADD a 1 2": """SADD a 3; SREM a 1; SPOP a; SPOP a 2; SMOVE a c 1; SUNIONSTORE b a;
        SINTERSTORE a a c; SDIFFSTORE b a""",
    "ZADD a 1 a 2 b": """ZADD a 3 a; ZADD a INCR 3 a; ZINCRBY a 1 a; ZREM a a; ZPOPMIN a;
        ZMPOP 1 a MIN; BZPOPMIN a 0; BZPOPMAX a 0; BZMPOP 0 1 a MAX; ZREMRANGEBYRANK a 0 -1;
        ZREMRANGEBYSCORE a 1 1; ZREMRANGEBYLEX a - +; ZRANGESTORE b a 0 0; ZUNIONSTORE b 1 a;
        ZPOPMAX a 2; ZINTERSTORE a 2 a c; ZDIFFSTORE b 1 a""",
    "GEOADD a 1 1 a": """GEOADD a 2 2 a; GEORADIUS a 1 1 9 km STORE b;
        GEORADIUSBYMEMBER a a 9 km STOREDIST a; GEOSEARCHSTORE a a FROMLONLAT 9 9 BYRADIUS 1 m""",
    "XADD a 1 f v": """XADD a 2 f v; XDEL a 1; XTRIM a MAXLEN 0; XSETID a 9;
        XGROUP CREATE c g 0 MKSTREAM; QUORATE.XLOAD a HISTORY 9 9 0""",
    "HSET a a 1": """DEL a; UNLINK a b; RENAME a b; RENAME b a; RENAMENX a c; COPY a b REPLACE;
        COPY a a DB 1; MOVE a 1; EXPIRE a 9; PEXPIRE a 0; EXPIREAT a 1; PEXPIREAT a 1; PERSIST a;
        RESTORE a 0 string 1 v REPLACE; RESTORE a 1 string 1 v REPLACE ABSTTL; SWAPDB 0 1;
        FLUSHDB; FLUSHALL""",
}
"""Calls of every write, by the command that fills the key `a` so that they take effect."""
CALLS = [
    (tuple(first.split()), tuple(each.split()))
    for first, calls in WRITES.items()
    for each in calls.split(";")
]
WITHOUT_CHANGES = {
    *("PUBLISH", "SPUBLISH", "QUORATE.FEED", "QUORATE.PENDING", "QUORATE.TOKEN"),
    *("XACK", "XAUTOCLAIM", "XCLAIM", "XREADGROUP"),
}
families = [
    *(each.commands for each in (test_all_types, test_strings, streams)),
    test_conditional.calls,
    short_lives,
    *[one_of([words for pair in CALLS for words in pair])] * 3,
]
commands = one_of(families).flatmap(lambda family: family)
ways = one_of(["alone", "alone", "transaction", "script", "undone"])
afterwards = one_of(["nothing", "nothing", "time", "backlog", "restart"])


def contents(server, database, key):
    """Returns what a key holds, with its deadlines but without consumer groups; None if nothing."""
    kind = server.read("TYPE", key, database=database).text
    if kind == "none":
        return None
    reads = {
        "string": [("GET", key)],
        "stream": [("XINFO", "STREAM", key), ("XRANGE", key, "-", "+")],
        "hash": [("HGETALL", key), ("HPEXPIRETIME", key, "FIELDS", 2, "a", "b")],
    }.get(kind, [("DUMP", key)])
    return kind, *(server.read(*each, database=database) for each in [*reads, ("PEXPIRETIME", key)])


def data(server):
    return {(db, key): contents(server, db, key) for db in DATABASES for key in KEYS}


class Mirror:
    def __init__(self, server):
        self.keys = data(server)
        self._position = server.read("QUORATE.FEED", "POSITION", STREAM)[0]

    def catch_up(self, server):
        last = {}
        for entry_id, fields in server.read("XRANGE", STREAM, b"(" + self._position, "+"):
            epoch, counter = self._position.split(b"-")
            self._position = b"%b-%d" % (epoch, int(counter) + 1)
            assert entry_id == self._position
            entry = dict(zip(fields[::2], fields[1::2], strict=True))
            database = int(entry[b"db"])
            if entry[b"key"] in KEYS:
                last[database, entry[b"key"]] = entry
            elif not entry[b"key"]:
                named = [place for place in self.keys if database in (place[0], -1)]
                last |= dict.fromkeys(named, None if entry[b"event"] == b"swapdb" else entry)
        for place, entry in last.items():
            self.keys[place] = found = contents(server, *place)
            if entry is not None and found is not None:  # else its expiry may not be reported yet
                assert entry[b"type"].decode() == found[0]
                assert entry.get(b"value") == (found[1] if found[0] == "string" else None)


def run(server, way, words, database):
    if way == "undone":
        run_undone(server, [words])
    elif way == "script":
        server.write("EVAL", "redis.pcall(unpack(ARGV))", 0, *words, database=database)
    elif way == "transaction":
        assert not isinstance(server.transact(words, databases=[database]), ErrorReply)
    elif words[0] == "SET":  # it has a shortcut in the machine
        server.write(*words, database=database)
    else:
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        server.apply(LoggedCommand(database, "", encoded))


def expire_behind_a_backlog(server):
    """Lets 1 ms pass. The next entry frees only other keys, so its command meets expired data."""
    server.transact(*[("SET", n, "", "PX", 1) for n in range(FREED_PER_MS)])
    server.now_ms += 1


def expire_all(server):
    server.now_ms += 100
    server.enter()


def test_calls_cover_every_write():
    writes = {name for name, each in COMMANDS.items() if each.is_write and not each.is_scripting}
    assert {words[0] for _, words in CALLS} | WITHOUT_CHANGES == set(map(bytes.decode, writes))


@pytest.mark.long
def test_every_write_is_reported_also_if_it_meets_expired_data():
    server = Server()
    server.write("QUORATE.FEED", "ADD", STREAM, "", 1000)
    lives = [("PERSIST", "a"), ("PEXPIRE", "a", 1), ("HPEXPIRE", "a", 1, "FIELDS", 1, "a")]
    for first, words in CALLS:
        has_changed = False
        for life, has_expired in product(lives[: 2 + (first[0] == "HSET")], (False, True)):
            server.transact(("FLUSHALL",), first, ("SET", "b", "old"), life)
            mirror = Mirror(server)
            before = mirror.keys.copy()
            if has_expired:
                expire_behind_a_backlog(server)
            run(server, "alone", words, 0)
            mirror.catch_up(server)
            if has_expired:
                expire_all(server)
                mirror.catch_up(server)
            assert mirror.keys == data(server), (words, life, has_expired)
            has_changed |= not has_expired and mirror.keys != before
        assert has_changed or words == ("HSETNX", "a", "a", "3"), words


@pytest.mark.long
@few_examples
@given(
    first=st.dictionaries(keys, test_all_types.beginnings),
    steps=st.lists(
        st.tuples(ways, commands, one_of([0, 0, 0, 1]), afterwards), min_size=10, max_size=30
    ),
)
def test_mirror_equals_the_data(first, steps):
    server = Server()
    for key, (name, *rest) in first.items():
        server.write(name, key, *rest)
    server.write("QUORATE.FEED", "ADD", STREAM, "", 1000)
    mirror = Mirror(server)
    for way, words, database, then in steps:
        run(server, way, flat(words), database)
        mirror.catch_up(server)
        if then == "restart":
            server = server.restart()
        elif then == "backlog":
            expire_behind_a_backlog(server)
        elif then == "time":
            expire_all(server)
            mirror.catch_up(server)
        deadline_ms = server.machine.next_deadline_ms
        if deadline_ms is None or deadline_ms > server.now_ms:
            assert mirror.keys == data(server)
