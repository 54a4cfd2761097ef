"""Concurrent calls of an `AsyncClerk` while real nodes fail."""

import asyncio
import random

import pytest
from tests.integration.load import Ledger
from tests.support.event_loops import on_both_loops
from tests.support.eventually import HANG_S, eventually

from quorate.client.clerk.asynchronous import AsyncClerk

pytestmark = pytest.mark.processes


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


@pytest.mark.long
@on_both_loops
async def test_async_clerk_after_leader_failure(healed_cluster, key):
    def fail():
        leader = healed_cluster.leader()
        healed_cluster.kill(leader)
        healed_cluster.restart(leader)

    await check_appends(healed_cluster, key, fail)


@pytest.mark.soak
async def test_async_clerk_after_full_restart(healed_cluster, key):
    def fail():
        healed_cluster.kill(*healed_cluster.nodes)
        healed_cluster.restart(*healed_cluster.nodes)

    await check_appends(healed_cluster, key, fail)


@pytest.mark.long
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
