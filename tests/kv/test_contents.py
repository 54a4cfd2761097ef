"""The hash of a snapshot's contents: equal whatever the history, and changed by any difference."""

import pytest
from tests.kv.server import START_MS, Server

from quorate.kv.formats.section import KeyspaceHash

pytestmark = pytest.mark.long

MANY = 3_000
LONG = 3 * 1024 * 1024


def hash_of(server):
    contents = KeyspaceHash()
    for section in server.machine.snapshot():
        for _ in contents.add(section):
            pass
    return contents.digest()


def filled(order=range(MANY)):
    server = Server(max_value_bytes=LONG + 1)
    names = [f"name-{number}-{'x' * 300}" for number in order]
    server.transact(
        ["MSET", *(word for name in names for word in (name, "value"))],
        ["SADD", "set", *names],
        ["HSET", "hash", *(word for name in names for word in (name, name))],
        ["HPEXPIREAT", "hash", START_MS + 9_000, "FIELDS", len(names), *names],
        ["ZADD", "sorted", *(word for name in names for word in (len(name), name))],
        ["RPUSH", "list", *sorted(names)],
        ["RPUSH", "short", "a", "b"],
        ["HSET", "small", "a", 1, "b", 2],
        ["SET", "long", b"x" * LONG],
        ["SET", "expiring", "value", "PXAT", START_MS + 9_000],
    )
    return server


def test_the_order_of_writes_and_a_restore_make_no_difference():
    server = filled()
    assert server.read("EXISTS", "set", "hash", "sorted", "list", "long") == 5
    other = filled(range(MANY - 1, -1, -1))
    assert list(server.machine.snapshot()) != list(other.machine.snapshot())
    assert hash_of(server) == hash_of(other) == hash_of(server.restart())


def test_the_buckets_of_removed_keys_make_no_difference():
    server = filled()
    removed = [f"name-{number}-{'x' * 300}" for number in range(MANY) if number % 4]
    server.transact(["DEL", *removed], ["SREM", "set", *removed], ["HDEL", "hash", *removed])
    assert hash_of(server) == hash_of(server.restart())


FIRST = f"name-0-{'x' * 300}"


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (["MSET", "a", 1, "b", 2], ["MSET", "a", 2, "b", 1]),
        (["SADD", "set", "a"], ["SADD", "set", "b"]),
        (["HSET", "hash", "a", 1], ["HSET", "hash", "a", 2]),
        (["HSET", "small", "a", 3], ["HSET", "small", "a", 4]),
        (["ZADD", "sorted", 1, FIRST], ["ZADD", "sorted", 1.000001, FIRST]),
        (["LPUSH", "list", "a", "b"], ["LPUSH", "list", "b", "a"]),
        (["LPUSH", "short", "c"], ["RPUSH", "short", "c"]),
        (["SETRANGE", "long", 0, "y"], ["SETRANGE", "long", 1024 * 1024, "y"]),
        (["PEXPIRE", "expiring", 5], ["PEXPIRE", "expiring", 6]),
        (["PEXPIRE", "set", 5], ["PEXPIRE", "set", 6]),
        (["HPEXPIRE", "hash", 5, "FIELDS", 1, FIRST], ["HPEXPIRE", "hash", 6, "FIELDS", 1, FIRST]),
        (["SCRIPT", "LOAD", "return 1"], ["SCRIPT", "LOAD", "return 2"]),
    ],
    ids=lambda words: " ".join(map(str, words[:2])),
)
def test_each_difference_changes_it(one, other):
    servers = filled(range(300)), filled(range(300))
    assert hash_of(servers[0]) == hash_of(servers[1])
    servers[0].write(*one)
    servers[1].write(*other)
    assert hash_of(servers[0]) != hash_of(servers[1])
