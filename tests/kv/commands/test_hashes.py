"""Hashes of any size, and the snapshots that are taken while they change."""

from itertools import islice

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule
from tests.kv.examples import few_examples
from tests.kv.server import Server

from quorate.kv.data.keyspace import FREED_PER_BATCH
from quorate.protocol.replies import ErrorReply

MANY = 3 * FREED_PER_BATCH


def pairs(numbers, value="v"):
    return [word for number in numbers for word in (number, value)]


def test_set_read_and_remove_fields():
    server = Server()
    assert server.write("HSET", "h", "a", 1, "b", 2, "a", 3) == 2
    assert server.write("HSET", "h", "a", 4, "c", 5) == 1
    assert server.read("HGET", "h", "a") == b"4"
    assert server.read("HMGET", "h", "c", "x", "b") == [b"5", None, b"2"]
    assert server.read("HLEN", "h") == 3
    assert server.write("HDEL", "h", "a", "a", "x") == 1
    assert server.read("HEXISTS", "h", "a") == 0
    assert server.write("HDEL", "h", "b", "c") == 2
    assert server.read("EXISTS", "h") == server.read("HLEN", "h") == 0
    assert server.write("HDEL", "h", "a") == 0


def test_other_types_are_refused():
    server = Server()
    server.write("HSET", "h", "f", "v")
    server.write("SET", "s", "v")
    text = "Operation against a key holding the wrong kind of value"
    refusal = ErrorReply("WRONGTYPE", text)
    for words in (("APPEND", "h", ""), ("INCRBY", "h", 1), ("SET", "h", 1, "GET")):
        assert server.write(*words) == refusal
    assert server.write("HSET", "s", "f", "v") == refusal
    for words in (("GET", "h"), ("STRLEN", "h"), ("HGET", "s", "f"), ("HLEN", "s")):
        assert server.read(*words) == refusal
    assert server.read("MGET", "h", "s") == [None, b"v"]
    assert server.read("TYPE", "h").text == "hash"
    assert server.read("SCAN", 0, "TYPE", "hash") == [b"0", [b"h"]]
    assert server.write("SET", "h", "v").text == "OK"


def test_large_hash_is_freed_in_steps():
    server = Server()
    for removal in (("DEL", "h"), ("SET", "h", ""), ("EXPIRE", "h", 0), ("FLUSHALL",)):
        server.write("HSET", "h", *pairs(range(MANY)))
        assert server.read("HLEN", "h") == MANY
        sections = server.machine.snapshot()
        server.write(*removal)
        steps = 1
        while server.machine.free():
            steps += 1
        assert steps >= 3, removal
        assert server.restored(sections).read("HLEN", "h") == MANY
        server.write("FLUSHALL")


@pytest.mark.parametrize("fields", [20, 200])
@pytest.mark.long
def test_snapshot_with_long_fields(fields):
    server = Server()
    server.write("HSET", "h", *pairs(range(fields), "v" * 40_000))
    sections = list(server.machine.snapshot())
    assert max(map(len, sections)) < 200_000  # no section keeps others waiting
    assert server.restored(sections).machine.digest() == server.machine.digest()


@pytest.mark.long
def test_copy_of_a_very_large_hash_is_refused():
    server = Server(6)
    for first in range(0, 100_001, 50_000):
        server.write("HSET", "h", *pairs(range(first, min(first + 50_000, 100_001))))
    assert "up to 100000 members" in str(server.write("COPY", "h", "copy"))
    server.write("HDEL", "h", 0)
    assert server.write("COPY", "h", "copy") == 1
    assert server.read("HLEN", "copy") == 100_000


def test_memory_of_a_hash_is_estimated_by_some_fields():
    server = Server()
    server.write("HSET", "h", *pairs(range(5000)))
    assert server.read("MEMORY", "USAGE", "h") > 5000 * 100
    sampled = server.read("MEMORY", "USAGE", "h", "SAMPLES", 1000)
    assert server.read("MEMORY", "USAGE", "h", "SAMPLES", 0) == sampled


class Life(RuleBasedStateMachine):
    """Changes and snapshots in any order; snapshots have the state of their beginning."""

    def __init__(self):
        super().__init__()
        self.server = Server()
        self.sections = None

    keys = st.sampled_from(["a", "b", "c"])
    first = st.integers(0, 300)
    count = st.sampled_from([1, 100, 600])
    databases = st.sampled_from([0, 0, 5])

    @rule(database=databases, key=keys, first=first, count=count, value=st.integers(0, 9))
    def hset(self, database, key, first, count, value):
        fields = pairs(range(first, first + count), value)
        self.server.write("HSET", key, *fields, database=database)

    @rule(database=databases, key=keys, first=first, count=count)
    def hdel(self, database, key, first, count):
        self.server.write("HDEL", key, *range(first, first + count), database=database)

    @rule(
        database=databases,
        key=keys,
        words=st.sampled_from([("DEL",), ("EXPIRE", 100), ("APPEND", "x"), ("SETRANGE", 0, "y")]),
    )
    def change_key(self, database, key, words):
        self.server.write(words[0], key, *words[1:], database=database)

    @rule(
        database=databases,
        key=keys,
        words=st.sampled_from(
            [("MOVE", 0), ("MOVE", 5), ("RENAME", "a"), ("COPY", "b", "DB", 5), ("COPY", "c")]
        ),
    )
    def use_value_again(self, database, key, words):
        self.server.write(words[0], key, *words[1:], database=database)

    @rule(number=st.integers(0, 5000))
    def set_others(self, number):
        self.server.write("MSET", *pairs(range(number, number + 500)))

    @rule()
    def free(self):
        self.server.machine.free()

    @rule()
    def begin_snapshot(self):
        self.digest = self.server.machine.digest()
        self.fetched, self.sections = [], self.server.machine.snapshot()

    @precondition(lambda self: self.sections is not None)
    @rule(count=st.integers(1, 3))
    def go_on(self, count):
        for _ in range(count):
            section = next(self.sections, None)
            if section is None:
                assert self.server.restored(self.fetched).machine.digest() == self.digest
                self.sections = None
                return
            self.fetched.append(section)

    def teardown(self):
        copy = self.server.restart()
        assert copy.machine.digest() == self.server.machine.digest()
        for server in (copy, self.server):  # the order of fields goes on as before
            server.write("HSET", "a", "new", "")
        assert copy.machine.digest() == self.server.machine.digest()


TestLife = pytest.mark.long(Life.TestCase)
TestLife.settings = settings(few_examples, stateful_step_count=30)


@pytest.mark.long
@pytest.mark.parametrize("read_before", range(0, 12, 2))
@pytest.mark.parametrize("removal", [("DEL", "new"), ("RENAME", "new", "newer"), ("PING",)])
def test_value_gets_another_key_during_a_snapshot(read_before, removal):
    """The snapshot may have read none, some or all of the fields by then."""
    server = Server()
    server.write("HSET", "old", *pairs(range(3000), "v" * 100))
    for number in range(300):
        server.write("SET", number, "v" * 1000)
    digest, walk = server.machine.digest(), server.machine.snapshot()
    sections = [*islice(walk, read_before)]
    server.write("RENAME", "old", "new")
    server.write("HSET", "new", *pairs(range(0, 3000, 7), "changed"))
    sections += islice(walk, 2)
    server.write("HSET", "new", *pairs(range(0, 3000, 5), "changed again"))
    if removal != ("PING",):
        server.write(*removal)
    while server.machine.free():
        pass
    server.write("HSET", "newer", *pairs(range(0, 3000, 3), "changed once more"))
    assert server.restored([*sections, *walk]).machine.digest() == digest


@pytest.mark.parametrize("fields", [3, 300])
def test_snapshot_has_a_value_under_its_old_key(fields):
    server = Server()
    server.write("HSET", "hash", *range(2 * fields))
    server.write("APPEND", "string", "abc")
    digest, sections = server.machine.digest(), server.machine.snapshot()
    for number in range(20):
        server.write("RENAME", "hash" if number == 0 else f"hash {number - 1}", f"hash {number}")
        server.write("HSET", f"hash {number}", number, "new")
    server.write("SETRANGE", "string", 1, "x")
    server.write("SETBIT", "string", 7, 0)
    assert server.restored(list(sections)).machine.digest() == digest
    assert server.read("HLEN", "hash 19") == fields + len({*range(20)} - {*range(0, 2 * fields, 2)})
    assert server.read("GET", "string") == b"`xc"
