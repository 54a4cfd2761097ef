"""A feed misses no change: a mirror that learns only from its entries equals the data.

The mirror reads a key only when an entry names it, and checks the entry's type and value then.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import KEYS, call, flat, keys
from tests.kv.examples import few_examples
from tests.kv.like_redis import test_all_types, test_conditional, test_strings
from tests.kv.like_redis.generated import hashes, streams
from tests.kv.server import Server
from tests.kv.test_undo import run_undone

from quorate.kv.commands.dumps import plain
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
others = st.one_of(
    one_of([("FLUSHDB",), ("FLUSHALL",)]),
    call("RESTORE", keys, one_of([0, 1]), one_of([plain.STRING, plain.SET]), "1", "v", "REPLACE"),
    call("SORT", keys, "ALPHA", "STORE", keys),
    call(one_of(["HDEL", "HGETDEL", "HPERSIST"]), keys, "FIELDS", "1", one_of("ab")),
    call(one_of(["HSET", "HSETNX", "HINCRBY"]), keys, one_of("ab"), "1"),
)
families = [
    *(each.commands for each in (test_all_types, test_all_types, test_strings, hashes, streams)),
    *(test_conditional.calls, short_lives, others),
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
        "stream": [("XRANGE", key, "-", "+")],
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
        elif then == "backlog":  # these are freed first, so the next command meets expired data
            server.transact(*[("SET", n, "", "PX", 1) for n in range(FREED_PER_MS)])
            server.now_ms += 1
        elif then == "time":
            server.now_ms += 100
            server.enter()
            mirror.catch_up(server)
        deadline_ms = server.machine.next_deadline_ms
        if deadline_ms is None or deadline_ms > server.now_ms:
            assert mirror.keys == data(server)
