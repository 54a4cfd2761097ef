"""Both Clerks on a cluster of real processes, with and without failures."""

import asyncio
import threading
from functools import partial

import pytest
from tests.integration.load import Ledger
from tests.support.eventually import HANG_S, eventually

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import CommandError, NotExecutedError, UnavailableError

pytestmark = pytest.mark.processes


# --------------------------------------------------------------------- without failures


def test_clerk_operations(shared_cluster):
    for server in shared_cluster.servers:
        with Clerk(server) as clerk:
            assert clerk.get("k") == b""
            assert clerk.get_or_none("k") is None
            assert clerk.append("k", "a") == 1
            assert clerk.append("k", b"\x00\xff") == 3
            assert clerk.get("k") == b"a\x00\xff"
            clerk.put("k", "")
            assert clerk.get_or_none("k") == b""
            assert clerk.delete("k") is True
            assert clerk.delete("k") is False


async def test_async_clerk_operations(shared_cluster):
    for server in shared_cluster.servers:
        async with AsyncClerk(server) as clerk:
            assert await clerk.get_or_none("k") is None
            assert await clerk.append("k", "a") == 1
            await clerk.put("k", "b")
            assert await clerk.get("k") == b"b"
            assert await clerk.delete("k") is True
            assert await clerk.get("k") == b""


async def test_concurrent_calls_of_an_async_clerk(shared_cluster):
    async with AsyncClerk(shared_cluster.servers) as clerk:
        lengths = await asyncio.gather(*(clerk.append("many", "x") for _ in range(5_000)))
        assert sorted(lengths) == list(range(1, 5_001))
        values = await asyncio.gather(*(clerk.get("many") for _ in range(500)))
        assert set(values) == {b"x" * 5_000}


@pytest.mark.long
def test_threads_share_a_clerk(shared_cluster):
    lengths = []

    def append(clerk):
        lengths.extend(clerk.append("shared", "x") for _ in range(50))

    with Clerk(shared_cluster.servers) as one, Clerk(shared_cluster.servers[0]) as other:
        threads = [threading.Thread(target=append, args=(c,)) for c in (one, one, other, other)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert sorted(lengths) == list(range(1, 201))


def test_errors_are_typed(shared_cluster):
    with shared_cluster.redis(shared_cluster.leader()) as client:
        client.hset("hash", "field", "value")
    with Clerk(shared_cluster.servers) as clerk:
        clerk.put("large", b"x" * (2 * 1024 * 1024 + 1))
        with pytest.raises(CommandError, match=r"string exceeds maximum .*: not executed"):
            clerk.put("k", b"x" * (16 * 1024 * 1024 + 1))
        with pytest.raises(CommandError, match="key exceeds maximum allowed size"):
            clerk.get(b"k" * (64 * 1024 + 1))
        for call in (partial(clerk.append, "hash", "x"), partial(clerk.get, "hash")):
            with pytest.raises(CommandError, match="WRONGTYPE"):
                call()
        assert clerk.append("k", "goes on") == 7
        assert clerk.delete("k")


def test_a_timeout_of_zero(shared_cluster):
    with Clerk(shared_cluster.servers) as clerk:
        with pytest.raises(NotExecutedError):
            clerk.append("late", "x", timeout=0)
        with pytest.raises(UnavailableError):
            clerk.get("late", timeout=0)
        assert clerk.get_or_none("late") is None


# --------------------------------------------------------------------- with failures


async def check_appends(cluster, key, fail, *, clients=40):
    """Appends through one AsyncClerk while `fail` runs; checks that nothing is lost or doubled."""
    ledger = Ledger()
    stopping = asyncio.Event()

    async def call(clerk, client):
        number = 0
        while not stopping.is_set():
            await clerk.append(f"{key}-{client % 4}", ledger.element(client, number))
            ledger.acknowledge(client, number)
            number += 1

    async def wait_for_appends(more):
        goal = len(ledger.acknowledged) + more
        await asyncio.to_thread(
            eventually, lambda: len(ledger.acknowledged) >= goal, f"{more} more appends"
        )

    async with AsyncClerk(cluster.servers) as clerk, asyncio.timeout(HANG_S):
        async with asyncio.TaskGroup() as tasks:
            for client in range(clients):
                tasks.create_task(call(clerk, client))
            await wait_for_appends(500)
            await asyncio.to_thread(fail)
            await wait_for_appends(500)
            stopping.set()
        ledger.check([await clerk.get(f"{key}-{n}") for n in range(4)])


async def test_async_clerk_after_leader_failure(healed_cluster, key):
    def fail():
        leader = healed_cluster.leader()
        healed_cluster.kill(leader)
        healed_cluster.restart(leader)

    await check_appends(healed_cluster, key, fail)


@pytest.mark.long
async def test_async_clerk_after_full_restart(healed_cluster, key):
    def fail():
        healed_cluster.kill(*healed_cluster.nodes)
        healed_cluster.restart(*healed_cluster.nodes)

    await check_appends(healed_cluster, key, fail)


def test_clerk_after_an_outage(healed_cluster, key):
    cluster = healed_cluster
    with Clerk(cluster.servers) as clerk:
        assert clerk.append(key, "a") == 1
        cluster.kill(*cluster.nodes)
        with pytest.raises(UnavailableError, match="deadline"):
            clerk.get(key, timeout=0.3)
        with pytest.raises(NotExecutedError):
            clerk.append(key, "b", timeout=0.3)
        cluster.restart(*cluster.nodes)
        # What was not executed never will be.
        assert clerk.append(key, "c") == 2
        assert clerk.get(key) == b"ac"
