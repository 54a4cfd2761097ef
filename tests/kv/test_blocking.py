"""The writes that nodes make for blocked clients: attempts, and putting elements back."""

import math

import pytest
from tests.kv.server import Server

from quorate.kv.data.events.records import Attempted
from quorate.kv.definitions.demand import Side
from quorate.kv.formats.entries import Attempt, PutBack
from quorate.kv.writes import TOO_LATE, sources_of
from quorate.protocol.replies import NULL_ARRAY, OK, ErrorReply

MALFORMED = ErrorReply("ERR", "malformed command")
POP = Attempt(7, 0, "", [b"BLPOP", b"a", b"b", b"0"])
SOURCES = ((b"LLEN", b"a"), (b"LLEN", b"b"))


@pytest.fixture
def server():
    server = Server()
    server.machine.listen()
    return server


def attempts_of(server):
    return [event for event in server.machine.take_events() if isinstance(event, Attempted)]


def test_attempt_is_reported_whatever_it_finds(server):
    assert server.apply(POP) == NULL_ARRAY
    server.write("RPUSH", "b", "x")
    assert server.apply(POP) == [b"b", b"x"]
    server.write("SET", "a", "x")
    assert server.apply(POP).code == "WRONGTYPE"
    assert attempts_of(server) == [
        Attempted(7, 0, POP.arguments, each) for each in (True, False, False)
    ]
    assert sources_of(POP.arguments) == SOURCES


def test_attempt_after_its_deadline_takes_nothing(server):
    server.write("RPUSH", "a", "x")
    assert server.apply(Attempt(7, 0, "", POP.arguments, deadline_ms=1)) == TOO_LATE
    assert attempts_of(server) == [Attempted(7, 0, [], was_empty=False)]
    assert server.read("LLEN", "a") == 1


def test_elements_are_put_back_in_a_full_cluster(server):
    server.write("RPUSH", "list", "c")
    server.write("ZADD", "sorted", 9, "again")
    server.configure("maxmemory", 1)
    assert server.write("LPUSH", "list", "x").code == "OOM"
    assert server.apply(PutBack(0, b"list", Side.LEFT, [b"b", b"a"], [])) == OK
    assert server.apply(PutBack(0, b"list", Side.RIGHT, [b"d"], [])) == OK
    assert server.apply(PutBack(0, b"sorted", Side.BY_SCORE, [b"again", b"m"], [1.0, 2.0])) == OK
    assert server.read("LRANGE", "list", 0, -1) == [b"a", b"b", b"c", b"d"]
    assert server.read("ZMSCORE", "sorted", "again", "m") == [9.0, 2.0]
    assert server.restart().machine.digest() == server.machine.digest()


@pytest.mark.parametrize(
    "write",
    [
        Attempt(1, 0, "", []),
        Attempt(1, 16, "", POP.arguments),
        PutBack(16, b"k", Side.LEFT, [b"x"], []),
        PutBack(0, b"k", Side.LEFT, [], []),
        PutBack(0, b"k", Side.BY_SCORE, [b"x"], []),
        PutBack(0, b"k", Side.BY_SCORE, [b"x"], [math.nan]),
    ],
)
def test_write_that_no_node_makes_changes_nothing(server, write):
    assert server.apply(write) == MALFORMED
    assert server.read("DBSIZE") == 0


def test_level_6_knows_neither_the_writes_nor_the_commands():
    server = Server(6)
    assert server.apply(POP) == MALFORMED
    assert server.apply(PutBack(0, b"k", Side.LEFT, [b"x"], [])) == MALFORMED
    assert server.write("BLPOP", "k", 0) == MALFORMED
    assert "Unknown" in server.write("EVAL", "return redis.call('BLPOP', 'k', 0)", 0).text
