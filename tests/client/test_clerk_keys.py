"""The Clerks' conditional writes, scans and transactions on a cluster of real processes."""

import asyncio
import itertools
import random

import pytest
from tests.support.eventually import HANG_S

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import CommandError, NotExecutedError

pytestmark = pytest.mark.processes


def test_conditional_writes(shared_cluster, key):
    with Clerk(shared_cluster.servers) as clerk:
        assert clerk.compare_and_set(key, "a", "b") is False
        assert clerk.compare_and_set(key, None, "a") is True
        assert clerk.compare_and_set(key, None, "b") is False
        assert clerk.compare_and_set(key, "a", "b", ttl=1000) is True
        assert 990 < clerk.time_to_live(key) <= 1000
        assert clerk.get(key) == b"b"


def test_keys_that_expire(shared_cluster, key):
    with Clerk(shared_cluster.servers) as clerk:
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


def test_increment(shared_cluster, key):
    with Clerk(shared_cluster.servers) as clerk:
        assert clerk.increment(key) == 1
        assert clerk.increment(key, -5) == -4
        clerk.put(key, "many")
        with pytest.raises(CommandError, match="not an integer"):
            clerk.increment(key)


async def test_scan(shared_cluster):
    prefix = r"*[a-b]\?:"
    wanted = {f"{prefix}{number}".encode() for number in range(2_500)}
    async with AsyncClerk(shared_cluster.servers) as clerk:
        await asyncio.gather(*(clerk.put(key, "") for key in wanted))
        await asyncio.gather(*(clerk.put(f"a{number}", "") for number in range(100)))
        assert sorted([key async for key in clerk.scan(prefix)]) == sorted(wanted)
        every = [key async for key in clerk.scan()]
        assert len(every) == len(set(every))
        assert wanted < set(every)
    with Clerk(shared_cluster.servers) as clerk:
        assert sorted(clerk.scan(prefix.encode())) == sorted(wanted)
        assert list(clerk.scan(prefix + "none")) == []


def test_transaction(shared_cluster, key):
    def change(t):
        before = t.get_or_none(key)
        t.put(key, "a")
        t.put(f"{key}-2", t.get(key) + b"b", ttl=1000)
        t.delete("nothing")
        return before

    with Clerk(shared_cluster.servers) as clerk:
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


def test_transaction_gives_way_to_other_clients(shared_cluster, key):
    """Another Clerk changes the key between the read and the end, the first two times."""
    with Clerk(shared_cluster.servers) as clerk, Clerk(shared_cluster.servers) as other:
        runs = itertools.count(1)

        def change(t):
            found, run = t.get(key), next(runs)
            if run <= 2:
                other.append(key, str(run))
            t.put(key, found + b"x")
            return run

        assert clerk.transaction(change) == 3
        assert clerk.get(key) == b"12x"


async def test_transfers_while_leader_fails(healed_cluster, key):
    """Money moves between accounts; no total ever differs, and each transfer counts once."""
    cluster, accounts, rng = healed_cluster, [f"{key}-{n}" for n in range(5)], random.Random(1)
    transfers = 0

    async def total(t):
        return sum([int(await t.get(account)) for account in accounts])

    async def transfer(clerk):
        nonlocal transfers
        source, target = rng.sample(accounts, 2)

        async def change(t):
            t.put(source, str(int(await t.get(source)) - 1))
            t.put(target, str(int(await t.get(target)) + 1))
            t.put(f"{key}-count", str(int(await t.get(f"{key}-count") or 0) + 1))

        await clerk.transaction(change)
        transfers += 1

    async def repeat(work, clerk, stopping):
        while not stopping.is_set():
            await work(clerk)

    async def audit(clerk):
        assert await clerk.transaction(total) == 500

    stopping = asyncio.Event()
    async with AsyncClerk(cluster.servers) as clerk, asyncio.timeout(HANG_S):
        for account in accounts:
            await clerk.put(account, "100")
        async with asyncio.TaskGroup() as tasks:
            for work in (transfer, transfer, transfer, transfer, audit):
                tasks.create_task(repeat(work, clerk, stopping))
            for _ in range(2):
                leader = await asyncio.to_thread(cluster.leader)
                cluster.kill(leader)
                await asyncio.to_thread(cluster.restart, leader)
                before = transfers
                while transfers < before + 20:
                    await transfer(clerk)
            stopping.set()
        assert int(await clerk.get(f"{key}-count")) == transfers
