"""Keys with a time to live, by a clock that only entries move."""

import pytest
from tests.kv.server import START_MS, Server

from quorate.kv.data import database as databases
from quorate.kv.data.hashed_dict import LAST_TAKEN
from quorate.kv.data.keyspace import MAX_FREED, Keyspace
from quorate.kv.definitions.context import Random
from quorate.protocol.replies import OK, ErrorReply


@pytest.fixture
def server():
    return Server()


def test_key_is_gone_at_its_deadline(server):
    server.write(b"SET", b"k", b"v", b"PX", 100)
    server.now_ms += 99
    server.enter()
    assert server.read(b"GET", b"k") == b"v"
    assert server.read(b"PTTL", b"k") == 1
    server.now_ms += 1
    server.enter()
    assert server.read(b"GET", b"k") is None
    assert server.read(b"PTTL", b"k") == -2
    assert server.read(b"DBSIZE") == 0


@pytest.mark.parametrize(
    ("option", "time", "left_ms"),
    [
        ("EX", 10, 10_000),
        ("PX", 10, 10),
        ("EXAT", START_MS // 1000 + 5, 5_000),
        ("PXAT", START_MS + 5, 5),
    ],
)
def test_options_that_set_a_deadline(server, option, time, left_ms):
    assert server.write("SET", "k", "v", option, time) is OK
    assert server.read("PTTL", "k") == left_ms


@pytest.mark.parametrize("seconds", [2**63 // 1000 + 1, -(2**63) // 1000])
def test_impossible_expire(server, seconds):
    server.write("SET", "k", "v")
    error = ErrorReply("ERR", "invalid expire time in 'expire' command")
    assert server.write("EXPIRE", "k", seconds) == error
    assert server.read("TTL", "k") == -1


@pytest.mark.parametrize("time", [0, -1, 2**63 - 1])
def test_impossible_deadline(server, time):
    error = ErrorReply("ERR", "invalid expire time in 'set' command")
    assert server.write("SET", "k", "v", "EX", time) == error
    assert server.read("DBSIZE") == 0


def test_which_writes_keep_the_deadline(server):
    server.write("SET", "k", "1", "EX", 10)
    server.write("APPEND", "k", "2")
    server.write("INCRBY", "k", "1")
    server.write("SET", "k", "3", "KEEPTTL")
    assert server.read("TTL", "k") == 10
    server.write("SET", "k", "4")
    assert server.read("TTL", "k") == -1


def test_conditions_of_set(server):
    assert server.write("SET", "k", "1", "XX") is None
    assert server.write("SET", "k", "1", "NX", "GET") is None
    assert server.write("SET", "k", "2", "NX") is None
    assert server.write("SET", "k", "3", "NX", "GET") == b"1"
    assert server.write("SET", "k", "4", "XX", "GET") == b"1"
    assert server.read("GET", "k") == b"4"


def test_expire_and_its_conditions(server):
    assert server.write("EXPIRE", "k", 1) == 0
    server.write("SET", "k", "v")
    assert server.write("EXPIRE", "k", 1, "f") == ErrorReply("ERR", "Unsupported option f")
    for option, reply in (("XX", 0), ("GT", 0), ("NX", 1), ("NX", 0), ("LT", 0)):
        assert server.write("EXPIRE", "k", 10, option) == reply
    assert server.write("EXPIRE", "k", 9, "LT") == server.write("EXPIRE", "k", 11, "GT") == 1
    assert server.read("TTL", "k") == 11
    assert server.write("EXPIRE", "k", -1) == 1
    assert server.read("EXISTS", "k") == 0


def test_many_keys_expire_together(server):
    for number in range(3 * MAX_FREED):
        server.write("SET", number, "v", "PXAT", START_MS + 1000)
    server.write("SET", "stays", "v")
    server.now_ms += 1000
    server.enter()
    for _ in range(4):
        server.now_ms += 1000
        assert server.read("DBSIZE") == 1
        assert server.read("RANDOMKEY") == b"stays"
        copy = server.restart()
        assert copy.read("DBSIZE") == 1
        assert copy.machine.digest() == server.machine.digest()
        server.enter()
    assert server.machine.next_deadline_ms is None


def test_last_of_many_expired_keys_are_freed_a_few_at_a_time(server, monkeypatch):
    monkeypatch.setattr(databases, "LAST_EXPIRED", MAX_FREED)
    for number in range(2 * MAX_FREED):
        server.write("SET", number, "v", "PXAT", START_MS + 1000)
    for _ in range(2):
        server.now_ms += 1000
        server.enter()
    assert server.machine.next_deadline_ms is None
    steps = 1
    while server.machine.free():
        steps += 1
    assert steps == -(-MAX_FREED // LAST_TAKEN)


@pytest.mark.long
@pytest.mark.parametrize("count", [500, 20_000])
def test_random_key_among_many_expired_ones(count):
    keyspace = Keyspace()
    clock, database = keyspace.clock, keyspace.databases[0]
    for number in range(count):
        database.set(b"%d" % number, b"v", deadline_ms=1)
    database.set(b"stays", b"v")
    clock.now_ms = 1
    draws = iter(range(1000))
    random = Random(1, 1)

    def below(limit):
        next(draws)  # raises StopIteration if there are too many
        return random.below(limit)

    key = database.random_key(below)
    assert key == b"stays" or count > 3_000


def test_repeated_flushall_leaves_nothing_to_free(server):
    server.write("SET", "k", "v")
    for _ in range(100):
        server.write("FLUSHALL")
    assert not server.machine.free()


@pytest.mark.long
def test_order_is_the_same_everywhere(server):
    for number in range(3000):
        server.write("SET", number, "v")
    for number in range(2000):
        server.write("DEL", number)
    copy = server.restart()
    cursor, found = b"0", []
    while True:
        reply = server.read("SCAN", cursor, "COUNT", 30)
        assert copy.read("SCAN", cursor, "COUNT", 30) == reply
        cursor, keys = reply
        found += keys
        if cursor == b"0":
            break
    assert sorted(found) == sorted(b"%d" % number for number in range(2000, 3000))


def test_scan_has_a_pattern_and_a_type(server):
    server.write("MSET", "a1", "", "a2", "", "b1", "")
    assert server.read("SCAN", 0, "MATCH", "a*")[1] in ([b"a1", b"a2"], [b"a2", b"a1"])
    assert server.read("SCAN", 0, "TYPE", "list") == [b"0", []]
    for cursor in ("x", 2**64):
        assert server.read("SCAN", cursor) == ErrorReply("ERR", "invalid cursor")
    assert server.read("SCAN", 0, "COUNT", 0) == ErrorReply("ERR", "syntax error")


def test_scan_with_a_long_pattern_is_quick():
    server = Server(6)
    for number in range(1000):
        server.write("SET", number, "v")
    _, keys = server.read("SCAN", 0, "COUNT", 1000, "MATCH", "[" + "0123456789" * 100 + "]*")
    assert 90 < len(keys) < 110
    refusal = server.read("SCAN", 0, "MATCH", "[" + "a" * 1_000_000)
    assert refusal == ErrorReply("ERR", "pattern exceeds maximum allowed size (1024 bytes)")


def test_databases_are_separate(server):
    server.write("SET", "k", "0")
    server.write("SET", "k", "15", database=15)
    assert server.read("GET", "k") == b"0"
    assert server.restart().read("GET", "k", database=15) == b"15"
    assert server.write("FLUSHALL") is OK
    assert server.read("DBSIZE") == server.read("DBSIZE", database=15) == 0


@pytest.mark.parametrize(
    ("value", "increment", "reply"),
    [
        (b"", 1, "value is not an integer or out of range"),
        (b"1.5", 1, "value is not an integer or out of range"),
        (b"9223372036854775807", 1, "increment or decrement would overflow"),
        (b"1", "x", "value is not an integer or out of range"),
    ],
)
def test_incrby_of_no_integer(server, value, increment, reply):
    server.write(b"SET", b"k", value)
    assert server.write(b"INCRBY", b"k", increment) == ErrorReply("ERR", reply)
    assert server.read(b"GET", b"k") == value


def test_counts_of_a_database():
    keyspace = Keyspace()
    clock, database = keyspace.clock, keyspace.databases[0]
    assert database.counts() == (0, 0, 0, 0)
    for number in range(100):
        database.set(b"%d" % number, b"v", None if number < 10 else 1000 + number)
    clock.now_ms = 1050
    assert database.counts()[:2] == (59, 49)
    mean_ms = database.counts()[2]
    assert abs(mean_ms - sum(range(1, 50)) / 49) < 4
