"""Sets, and the scans and random members that they share with hashes."""

from collections import Counter

import pytest
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.reads import Query


def names(*bounds):
    return [b"m%d" % number for number in range(*bounds)]


def with_set(members, **settings):
    server = Server(**settings)
    assert server.write("SADD", "s", *members) == len(members)
    return server


def pages(server, command, key, *options):
    cursor = 0
    while cursor != b"0":
        cursor, page = server.read(command, key, cursor, *options)
        yield page


@pytest.mark.long
@pytest.mark.parametrize("size", [3, 100, 512])
def test_few_integers_come_sorted(size):
    ordered = [b"%d" % (7 * number - 10) for number in range(size)]
    server = with_set(ordered[::-1])
    server.write("SADD", "t", ordered[-1])
    assert server.read("SMEMBERS", "s").items == ordered
    assert server.read("SUNION", "t", "s").items == ordered


@pytest.mark.parametrize("size", [6, 600])
@pytest.mark.parametrize(
    ("name", "combine"),
    [("SINTER", set.intersection), ("SUNION", set.union), ("SDIFF", set.difference)],
)
def test_result_replaces_one_of_its_sources(size, name, combine):
    server, other = with_set(names(size)), names(size // 2, size + 2)
    server.write("SADD", "t", *other)
    server.write("EXPIRE", "s", 100)
    expected = combine(set(names(size)), other)
    assert set(server.read(name, "s", "t").items) == expected
    assert server.write(f"{name}STORE", "s", "s", "t") == len(expected)
    assert set(server.read("SMEMBERS", "s").items) == expected
    assert server.read("TTL", "s") == -1


def test_intersection_is_counted_up_to_a_limit():
    server = with_set(names(1_000))
    server.write("SADD", "t", *names(500, 1_500))
    counts = [server.read("SINTERCARD", 2, "s", "t", "LIMIT", n) for n in (0, 1, 499, 501)]
    assert counts == [500, 1, 499, 500]


def test_writes_without_effect_leave_watched_keys_alone():
    server = with_set(["m"])
    watched = [(0, key, *server.watch(key)[0]) for key in (b"s", b"t")]
    for line in ("SADD s m", "SREM s x", "SPOP s 0", "SPOP t", "SMOVE s s m", "SDIFFSTORE t s s"):
        server.write(*line.split())
    assert server.transact(("SCARD", "s"), watched=watched) == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "count"), [(20, 1), (20, 19), (20, -50), (600, 30), (600, -30), (600, 300)]
)
def test_random_members_are_fair(size, count):
    server, seen, mean = with_set(names(size)), Counter(), 40
    for _ in range(mean * size // abs(count)):
        members = server.read("SRANDMEMBER", "s", count)
        assert len(set(members) if count > 0 else members) == abs(count)
        seen.update(members)
    assert seen.keys() == set(names(size))
    chi_squared = sum((times - mean) ** 2 / mean for times in seen.values())
    assert chi_squared < size + 4 * (2 * size) ** 0.5


def test_restored_server_pops_the_same_members():
    server = with_set(names(3_000))
    server.read("SRANDMEMBER", "s", 100)
    server.write("SREM", "s", *names(800, 3_000))  # leaves more buckets than a restore makes
    restored, popped = server.restart(), []
    for count in (1, 20, 300, *[7] * 70):
        reply = server.write("SPOP", "s", count)
        assert restored.write("SPOP", "s", count) == reply
        popped += reply.items
    assert sorted(popped) == sorted(names(800))
    assert server.read("EXISTS", "s") == 0


def test_scan_returns_lasting_members_once_while_others_come_and_go():
    server, found = with_set(names(500)), []
    for turn, page in enumerate(pages(server, "SSCAN", "s", "COUNT", 100, "MATCH", "m*")):
        assert len(page) <= 100
        found += page
        server.write("SREM" if turn % 2 else "SADD", "s", *range(2_000))
    assert sorted(found) == sorted(names(500))


def test_few_long_values_are_scanned_in_parts():
    server = Server()
    for name in names(5):
        server.write("HSET", "h", name, bytes(400_000))
    assert [len(page) // 2 for page in pages(server, "HSCAN", "h")] == [2, 2, 1]


def test_too_much_work_is_refused_and_changes_nothing():
    server = with_set([b"a" * 1_000_000], level=6)
    server.write("SADD", "t", "m")
    for reply in (
        server.read("SRANDMEMBER", "t", 1 - 2**63),
        server.read("SSCAN", "s", 0, "MATCH", b"*" + b"a" * 1_000 + b"b"),
        server.write("SUNIONSTORE", "t", *["s"] * 600),
    ):
        assert "too many members" in reply.text
    assert server.read("SMEMBERS", "t").items == [b"m"]


@pytest.mark.parametrize(
    "line",
    [
        *(b"SMEMBERS s", b"SRANDMEMBER s", b"SRANDMEMBER s -2", b"SSCAN s 0", b"SUNION s"),
        *(b"HGETALL h", b"HKEYS h", b"HVALS h", b"HRANDFIELD h 1 WITHVALUES", b"HSCAN h 0"),
    ],
)
def test_long_replies_are_refused(line):
    server, words = with_set(["long"]), line.split()
    server.write("HSET", "h", "long", "long")
    query = Query(COMMANDS[words[0]], words, max_reply_bytes=3)
    assert "reply exceeds" in server.machine.query(query).text


@pytest.mark.parametrize(("level", "limit_mib"), [(6, 32), (7, 64)])
@pytest.mark.long
def test_pop_with_a_refused_reply_removes_nothing(level, limit_mib):
    server = with_set([bytes(2**20 - 100)], level=level)
    fill = ("SRANDMEMBER", "s", -limit_mib)
    _, refused, left = server.transact(fill, ("SPOP", "s"), ("SCARD", "s"))
    assert "reply exceeds" in refused.text
    assert left == 1


@pytest.mark.parametrize("line", ["SADD k a long", "HSETNX k a long", "HINCRBY k long 1"])
def test_long_members_are_refused(line):
    server = Server(max_value_bytes=3)
    assert "maximum allowed size" in server.write(*line.split()).text
    assert server.read("EXISTS", "k") == 0
