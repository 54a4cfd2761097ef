"""The Clerks' methods on keys, their transactions and their scripts, with a real node."""

import asyncio
import itertools

import pytest

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import CommandError, NotExecutedError, ScriptError, UnavailableError

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


def test_clerk_operations(one_node):
    with Clerk(one_node.servers) as clerk:
        assert clerk.get("k") == b""
        assert clerk.get_or_none("k") is None
        assert clerk.append("k", "a") == 1
        assert clerk.append("k", b"\x00\xff") == 3
        assert clerk.get("k") == b"a\x00\xff"
        clerk.put("k", "")
        assert clerk.get_or_none("k") == b""
        assert clerk.delete("k") is True
        assert clerk.delete("k") is False


def test_a_timeout_of_zero(one_node):
    with Clerk(one_node.servers) as clerk:
        with pytest.raises(NotExecutedError):
            clerk.append("late", "x", timeout=0)
        with pytest.raises(UnavailableError):
            clerk.get("late", timeout=0)
        assert clerk.get_or_none("late") is None


def test_too_large_value_is_not_executed(one_node, key):
    with Clerk(one_node.servers) as clerk:
        clerk.put(key, b"x" * (2 * 1024 * 1024 + 1))
        with pytest.raises(CommandError, match=r"string exceeds maximum .*: not executed"):
            clerk.put(key, b"x" * (16 * 1024 * 1024 + 1))
        assert clerk.delete(key)


def test_conditional_writes(one_node, key):
    with Clerk(one_node.servers) as clerk:
        assert clerk.compare_and_set(key, "a", "b") is False
        assert clerk.compare_and_set(key, None, "a") is True
        assert clerk.compare_and_set(key, None, "b") is False
        assert clerk.compare_and_set(key, "a", "b", ttl=1000) is True
        assert 990 < clerk.time_to_live(key) <= 1000
        assert clerk.get(key) == b"b"


def test_keys_that_expire(one_node, key):
    with Clerk(one_node.servers) as clerk:
        assert clerk.expire(key, 1000) is False
        assert clerk.time_to_live(key) == 0.0
        assert not clerk.exists(key)
        clerk.put(key, "a")
        assert clerk.time_to_live(key) is None
        assert clerk.expire(key, None) is False
        assert clerk.expire(key, 1000) is True
        assert 990 < clerk.time_to_live(key) <= 1000
        assert clerk.expire(key, None) is True
        assert clerk.time_to_live(key) is None
        assert clerk.exists(key)
        clerk.put(key, "a", ttl=1e10)
        clerk.put(key, "a", ttl=0.0001)
        while clerk.exists(key):  # each read may see a later time
            clerk.put("clock", "tick")
        assert clerk.get_or_none(key) is None


def test_increment(one_node, key):
    with Clerk(one_node.servers) as clerk:
        assert clerk.increment(key) == 1
        assert clerk.increment(key, -5) == -4
        clerk.put(key, "many")
        with pytest.raises(CommandError, match="not an integer"):
            clerk.increment(key)


async def test_scan(one_node):
    prefix = r"*[a-b]\?:"
    wanted = {f"{prefix}{number}".encode() for number in range(1_100)}
    async with AsyncClerk(one_node.servers) as clerk:
        await asyncio.gather(*(clerk.put(key, "") for key in wanted))
        await asyncio.gather(*(clerk.put(f"a{number}", "") for number in range(100)))
        assert sorted([key async for key in clerk.scan(prefix)]) == sorted(wanted)
        every = [key async for key in clerk.scan()]
        assert len(every) == len(set(every))
        assert wanted < set(every)
    with Clerk(one_node.servers) as clerk:
        assert sorted(clerk.scan(prefix.encode())) == sorted(wanted)
        assert list(clerk.scan(prefix + "none")) == []


def test_transaction(one_node, key):
    def change(t):
        before = t.get_or_none(key)
        t.put(key, "a")
        t.put(f"{key}-2", t.get(key) + b"b", ttl=1000)
        t.delete("nothing")
        return before

    with Clerk(one_node.servers) as clerk:
        assert clerk.transaction(change) is None
        assert clerk.transaction(change) == b"a"
        assert clerk.get(f"{key}-2") == b"ab"
        assert clerk.time_to_live(f"{key}-2") > 990
        assert clerk.transaction(lambda t: (t.get(key), t.get(f"{key}-2"))) == (b"a", b"ab")
        with pytest.raises(NotExecutedError):
            clerk.transaction(change, timeout=0)
        with pytest.raises(CommandError, match="key exceeds maximum"):
            clerk.transaction(lambda t: (t.put(key, "c"), t.put("k" * 70_000, "c")))
        assert clerk.get(key) == b"a"


def test_transaction_gives_way_to_other_clients(one_node, key):
    """Another Clerk changes the key between the read and the end, the first two times."""
    with Clerk(one_node.servers) as clerk, Clerk(one_node.servers) as other:
        runs = itertools.count(1)

        def change(t):
            found, run = t.get(key), next(runs)
            if run <= 2:
                other.append(key, str(run))
            t.put(key, found + b"x")
            return run

        assert clerk.transaction(change) == 3
        assert clerk.get(key) == b"12x"


async def test_arguments_and_results(one_node):
    async with AsyncClerk(one_node.servers) as clerk:
        result = await clerk.run_script("return {KEYS, ARGV, 1, false}", ["k"], [b"a", 2, 0.5])
        assert result == [[b"k"], [b"a", b"2", b"0.5"], 1, None]
        assert await clerk.run_script("return " + "{" * 30 + "}" * 30, timeout=30)
        with pytest.raises(TypeError, match="lists"):
            await clerk.run_script("return 1", "key")


@pytest.mark.parametrize("error", ["SESSIONEXPIRED x", "UNKNOWN x", "LONG " * 5000], ids=len)
def test_no_error_of_a_script_makes_it_run_again(one_node, key, error):
    script = "redis.call('INCR', KEYS[1]) return {err=ARGV[1]}"
    with Clerk(one_node.servers) as clerk:
        with pytest.raises(ScriptError, match=error[:4]):
            clerk.run_script(script, [key], [error], timeout=30)
        assert clerk.get(key) == b"1"
