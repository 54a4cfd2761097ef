"""The Clerks' calls on collections, with a real node."""

import asyncio
import itertools
import math

import pytest
from tests.integration.lossy_proxy import losing_reply

from quorate import (
    AsyncClerk,
    Clerk,
    CommandError,
    NoPermissionError,
    OutOfMemoryError,
    PartlyExecutedError,
)
from quorate.node.limits import NodeLimits

pytestmark = pytest.mark.processes


@pytest.fixture
def clerk(one_node):
    with Clerk(one_node.servers) as clerk:
        yield clerk


@pytest.fixture
def other(key):
    return f"{key}:other"


def test_list(clerk, key, other):
    values = clerk.list(key)
    assert (values.pop_front(), values.pop_many(2), values.move_to(other)) == (None, [], None)
    assert (values.push_back("c", "a", "a"), values.push_front("a", "b")) == (3, 5)
    assert values.insert_before("c", "x") is values.insert_after("c", "y") is True
    assert values.insert_after("missing", "y") is False
    assert b"".join(values.slice()) == b"abxcyaa"
    assert (values.remove("a"), values.find("a"), values.remove_all("a")) == (True, 4, 2)
    values.put(-1, "z")
    assert (values.get(3), values.get(4), values.find("y"), values.length()) == (
        b"z",
        None,
        None,
        4,
    )
    assert values.move_to(other) == b"b"
    assert values.move_to(other, from_back=True, to_front=True) == b"z"
    assert clerk.list(other).pop_many(5, from_back=True) == [b"b", b"z"]
    values.push_back("d", "e")
    values.keep(1, -1)
    assert (values.pop_back(), values.pop_front(), clerk.exists(key)) == (b"d", b"c", False)


def test_slices_count_as_in_python(clerk, key, other):
    values = [b"a", b"b", b"c"]
    clerk.list(key).push_back(*values)
    clerk.sorted_set(other).update(dict.fromkeys(values, 0))
    for start, stop in itertools.product(range(-4, 5), [None, *range(-4, 5)]):
        assert clerk.list(key).slice(start, stop) == values[start:stop]
        found = clerk.sorted_set(other).slice(start, stop, reverse=True)
        assert [each.member for each in found] == values[::-1][start:stop]


def test_hash(clerk, key):
    user = clerk.hash(key)
    assert (user.put("a", "0"), user.put("a", "1")) == (True, False)
    assert user.put_if_missing("a", "2") is False
    assert user.update({"b": "x", b"c": b"y"}) == 2
    assert (user.increment("a"), user.increment_float("a", 0.5)) == (2, 2.5)
    assert user.remove("c", "d") == 1
    assert user.get_all() == {b"a": b"2.5", b"b": b"x"}
    assert user.get_many("b", "c") == [user.get("b"), user.get("c")] == [b"x", None]
    assert (user.fields(), user.length(), user.contains("c")) == ([b"a", b"b"], 2, False)


def test_fields_that_expire(clerk, key):
    user = clerk.hash(key)
    assert (user.expire("a", 5), user.expire("a", None), user.time_to_live("a")) == (
        False,
        False,
        0,
    )
    user.update({"a": "1", "b": "2"})
    assert user.expire("a", 10_000) is True
    assert 9_000 < user.time_to_live("a") <= 10_000
    assert (user.expire("a", None), user.time_to_live("a")) == (True, None)
    user.expire("a", 0.001)
    while user.contains("a"):
        clerk.put("clock", "tick")
    assert user.fields() == [b"b"]


def test_set(clerk, key, other):
    tags = clerk.set(key)
    assert (tags.pop(), tags.pop_many(1)) == (None, set())
    assert (tags.add("a", "b", "c", "d", "a"), tags.remove("d", "e")) == (4, 1)
    assert tags.move_to(other, "c") is True
    clerk.set(other).add("b")
    assert tags.union(other) == {b"a", b"b", b"c"}
    assert (tags.intersection(other), tags.difference(other)) == ({b"b"}, {b"a"})
    assert (tags.contains("a"), tags.length()) == (True, 2)
    assert tags.members() == tags.sample(5) == {tags.pop(), *tags.pop_many(5)} == {b"a", b"b"}


def test_sorted_set(clerk, key):
    scores = clerk.sorted_set(key)
    assert scores.pop_lowest() is scores.score("a") is scores.rank("a") is None
    assert scores.update({"a": 0.1, "b": 2, "c": 3, "d": math.inf}) == 4
    for member, score, condition in [
        ("b", 1, "higher"),
        ("b", 3, "lower"),
        ("b", 1, "missing"),
        ("x", 1, "exists"),
    ]:
        assert scores.put(member, score, only_if=condition) is False
    assert scores.put("b", 2.5, only_if="higher") is True
    assert scores.increment("a", 0.2) == scores.score("a") == 0.1 + 0.2
    assert (scores.rank("a"), scores.rank("a", reverse=True)) == (0, 3)
    assert scores.between(2.5, 3) == [(b"b", 2.5), (b"c", 3)]
    assert scores.between(1, reverse=True, skip=1, limit=1) == [(b"c", 3)]
    assert (scores.count_between(0, 3), scores.length()) == (3, 4)
    assert (scores.pop_highest().score, scores.pop_lowest().member) == (math.inf, b"a")
    assert scores.pop_many(1, reverse=True) == [(b"c", 3)]
    scores.update({"x": 7, "y": 8, "z": 9})
    assert scores.remove("b") == scores.remove_slice(-1) == scores.remove_between(0, 7) == 1
    assert scores.slice() == [(b"y", 8)]


def test_places(clerk, key):
    """The figures are those in Redis's documentation."""
    towns = clerk.places(key)
    assert towns.put("Palermo", longitude=13.361389, latitude=38.115556) is True
    towns.put("Catania", longitude=15.087269, latitude=37.502669)
    assert towns.position("Palermo") == pytest.approx((13.361389, 38.115556))
    assert towns.distance_m("Palermo", "Catania") == 166274.1516
    assert towns.position("Rome") is towns.distance_m("Rome", "Palermo") is None
    with pytest.raises(ValueError, match="limit must be at least 1"):
        towns.near(longitude=15, latitude=37, radius_m=1, limit=0)
    assert towns.near(longitude=15, latitude=37, radius_m=200_000, limit=1) == [
        (b"Catania", pytest.approx(56441.3), towns.position("Catania"))
    ]
    found = towns.near_member("Palermo", radius_m=200_000)
    assert [town.member for town in found] == [b"Palermo", b"Catania"]
    assert towns.remove("Palermo") == towns.length() == 1


def test_distinct(clerk, key, other):
    visitors = clerk.distinct(key)
    assert (visitors.add("a", "b"), visitors.add("a")) == (True, False)
    clerk.transaction(lambda t: t.distinct(other).add("b", "c"))
    assert (visitors.estimate(), visitors.estimate(other)) == (2, 3)
    visitors.merge(other)
    assert clerk.transaction(lambda t: t.distinct(key).estimate()) == 3


async def test_scans(one_node, clerk, key, other):
    names = sorted(b"*%d" % number for number in range(1_100))
    clerk.set(key).add("x", *names)
    assert sorted(clerk.set(key).scan("*")) == names
    assert clerk.transaction(lambda t: sorted(t.set(key).scan("*"))) == names
    async with AsyncClerk(one_node.servers) as concurrent:
        for handle, value in (concurrent.hash(other), b"v"), (concurrent.sorted_set(other), 1.5):
            await concurrent.delete(other)
            await handle.update(dict.fromkeys(names, value))
            assert sorted([item async for item in handle.scan()]) == [(n, value) for n in names]


@pytest.mark.long
def test_too_many_values_are_refused(clerk, key):
    with pytest.raises(CommandError):
        clerk.list(key).push_back(*[b""] * NodeLimits().max_arguments)


def test_full_memory(one_node, clerk, key):
    clerk.list(key).push_back("a", "b")
    with one_node.connect(one_node.leader()) as operator:
        assert operator.call("CONFIG", "SET", "maxmemory", "1") == b"OK"
        try:
            with pytest.raises(OutOfMemoryError, match="CONFIG SET maxmemory"):
                clerk.list(key).push_back("c")
            with pytest.raises(OutOfMemoryError):
                clerk.transaction(lambda t: t.list(key).push_back("c" * 100))
            assert clerk.list(key).pop_many(5) == [b"a", b"b"]
        finally:
            operator.call("CONFIG", "SET", "maxmemory", "0")


# --------------------------------------------------------------------- transactions


@pytest.mark.parametrize("writes", [False, True])
def test_transaction_runs_again_if_collection_has_changed(clerk, key, other, writes):
    def change(t):
        size = len(t.set(f"{key}:empty").union(key))
        if size < 2:
            clerk.set(key).add(str(size))
        if writes:
            t.list(other).push_back(str(size))
        return size

    assert clerk.transaction(change) == 2
    assert clerk.list(other).slice() == [b"2"] * writes


def test_writes_keep_their_order_and_results(clerk, key, other):
    def change(t):
        t.delete(key)
        t.list(key).push_back("a", "b")
        moved = t.list(key).move_to(other)
        t.put(key, "new")
        assert t.get(key) == b"new"
        return moved

    clerk.put(key, "old")
    assert clerk.transaction(change).result == b"a"
    assert (clerk.get(key), clerk.list(other).slice()) == (b"new", [b"a"])


def test_transaction_needs_only_type_and_its_commands(one_node, key, other):
    with one_node.connect(one_node.leader()) as operator:
        rules = ("on", ">secret", "+type", "+llen", f"%R~{key}")
        assert operator.call("ACL", "SETUSER", "reader", *rules) == b"OK"
    with Clerk(one_node.servers, username="reader", password="secret") as clerk:
        assert clerk.transaction(lambda t: t.list(key).length()) == 0
        with pytest.raises(NoPermissionError):
            clerk.transaction(lambda t: t.list(other).length())


def test_wrong_type_writes_nothing(clerk, key, other):
    clerk.put(key, "text")
    with pytest.raises(CommandError, match="holds a string, not a list"):
        clerk.transaction(lambda t: (t.put(other, "a"), t.list(key).push_back("a")))
    with pytest.raises(CommandError, match="holds a set, not a list"):
        clerk.transaction(lambda t: (t.set(other).add("a"), t.list(other).push_back("a")))
    assert not clerk.exists(other)


def test_failed_write_is_reported(clerk, key, other):
    clerk.hash(key).put("n", "many")
    with pytest.raises(CommandError, match="not an integer"):
        clerk.transaction(lambda t: t.hash(key).increment("n"))
    with pytest.raises(PartlyExecutedError, match=r"1 of 2 writes failed.*HINCRBY"):
        clerk.transaction(lambda t: (t.hash(key).increment("n"), t.list(other).push_back("a")))
    assert clerk.list(other).slice() == [b"a"]


async def test_concurrent_transactions_take_each_job_once(one_node, key, other):
    async def assign(t):
        job = await t.list(key).get(0)
        t.list(key).pop_front()
        t.hash(other).increment(job)

    jobs = [b"%d" % number for number in range(8)]
    async with AsyncClerk(one_node.servers) as clerk:
        await clerk.list(key).push_back(*jobs)
        await asyncio.gather(*(clerk.transaction(assign) for _ in jobs))
        assert await clerk.hash(other).get_all() == dict.fromkeys(jobs, b"1")


def test_random_pop_with_a_lost_reply_removes_one_member(one_node, key):
    members = {b"job%d" % number for number in range(200)}
    with (
        losing_reply(one_node.address(1), b"SPOP") as port,
        Clerk(f"127.0.0.1:{port}") as clerk,
    ):
        jobs = clerk.set(key)
        jobs.add(*members)
        job = jobs.pop()
        assert members - jobs.members() == {job}
