"""What only `AsyncClerk` has: concurrent calls, cancellation and event loops."""

import asyncio

import pytest
from tests.client.core.fake_cluster import FakeCluster
from tests.support.event_loops import on_both_loops

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError


@pytest.fixture
def cluster():
    cluster = FakeCluster()
    yield cluster
    cluster.stop()


@pytest.fixture(autouse=True)
async def no_task_is_left():
    asyncio.get_running_loop().set_debug(True)
    yield
    assert asyncio.all_tasks() == {asyncio.current_task()}


def hold_back(cluster, word):
    """Returns an event that is set when the cluster holds back a request with this word."""
    arrived = asyncio.Event()
    loop = asyncio.get_running_loop()
    cluster.hold_back(word, lambda: loop.call_soon_threadsafe(arrived.set))
    return arrived


@pytest.mark.long
async def test_concurrent_calls_share_connection(cluster):
    async with AsyncClerk(cluster.addresses) as clerk:
        lengths = await asyncio.gather(*(clerk.append("k", "x") for _ in range(1_500)))
    assert sorted(lengths) == list(range(1, 1_501))
    assert len(cluster.acked) == 1
    assert [len(server.connections) for server in cluster.servers] == [1, 0]


@on_both_loops
async def test_cancelled_write_is_fenced(cluster):
    async with AsyncClerk(cluster.addresses) as clerk:
        await clerk.append("k", "a")
        arrived = hold_back(cluster, b"b")
        task = asyncio.create_task(clerk.append("k", "b"))
        await arrived.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        cluster.servers[0].drop_connections()
        assert await clerk.get("k") == b"a"
        assert await clerk.append("k", "c") == 2


@on_both_loops
async def test_cancel_after_outcome(cluster):
    """The call is cancelled when its outcome is set, but its task has not continued yet."""
    async with AsyncClerk(cluster.addresses) as clerk:
        task = asyncio.create_task(clerk.append("k", "a", timeout=0))
        asyncio.get_running_loop().call_soon(task.cancel)
        with pytest.raises(asyncio.CancelledError):
            await task
        assert await clerk.append("k", "b") == 1


@on_both_loops
async def test_close_ends_calls(cluster):
    arrived = hold_back(cluster, b"APPEND")
    clerk = AsyncClerk(cluster.addresses)
    write = asyncio.create_task(clerk.append("k", "x"))
    await arrived.wait()
    await clerk.close()
    with pytest.raises(OutcomeUnknownError, match="closed"):
        await write


async def test_close_while_connecting():
    clerk = AsyncClerk("nowhere.invalid:1")
    write = asyncio.create_task(clerk.append("k", "x"))
    await asyncio.sleep(0)
    await clerk.close()
    with pytest.raises(NotExecutedError, match="closed"):
        await write


def test_clerk_moves_to_the_next_event_loop_with_its_session(cluster):
    clerk = AsyncClerk(cluster.addresses)
    assert [asyncio.run(clerk.append("k", "x")) for _ in range(3)] == [1, 2, 3]
    assert len(cluster.acked) == 1
    asyncio.run(clerk.close())


async def test_second_running_event_loop_is_refused(cluster):
    async with AsyncClerk(cluster.addresses) as clerk:
        await clerk.append("k", "x")
        with pytest.raises(RuntimeError, match="event loop"):
            await asyncio.to_thread(asyncio.run, clerk.append("k", "x"))
