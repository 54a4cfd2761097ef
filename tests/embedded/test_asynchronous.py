"""`AsyncEmbeddedNode` over real sockets and disks."""

import asyncio
import resource

import pytest
import uvloop
from tests.embedded import shelf
from tests.embedded.shelf import Shelf

from quorate import (
    AsyncEmbeddedNode,
    CommandError,
    NodeStoppedError,
    NotExecutedError,
    OutcomeUnknownError,
    UnavailableError,
    command,
)
from quorate.classes.errors import VersionNotInForceError
from quorate.storage.errors import StorageError


@pytest.mark.long
@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_calls_wait_for_a_majority_and_keep_their_order(make, new_loop):
    async def main():
        async with make(AsyncEmbeddedNode, 1, size=2) as one:
            calls = asyncio.gather(
                one.call(Shelf.put, "a"), one.call(Shelf.count), one.call(Shelf.put, item="b")
            )
            async with make(AsyncEmbeddedNode, 2, size=2) as two:
                assert await calls == [1, 1, 2]
                assert await two.call(Shelf.take) == "b"
                await one.call(Shelf.take)
                follower = two if one.is_leader else one
                with pytest.raises(IndexError, match=r"(?s)pop from empty list.*in take"):
                    await follower.call(Shelf.take)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


@pytest.mark.long
async def test_wrong_calls_fail_alone(make):
    async with make(AsyncEmbeddedNode) as node:
        with pytest.raises(IndexError):
            await node.call(Shelf.take)
        with pytest.raises(CommandError, match=r"Shelf\.put was not executed: its arguments take"):
            await node.call(Shelf.put, "x" * 2**20)
        with pytest.raises(TypeError, match=r"needs a query, and Shelf\.take is a command"):
            await node.wait_until(Shelf.take)
        with pytest.raises(ValueError, match="positive number of seconds"):
            node.with_timeout(0)
        with pytest.raises(RuntimeError, match="started already"):
            await node.start()
        assert await node.call(Shelf.put, "a") == 1


@pytest.mark.long
async def test_calls_without_a_leader_end_without_an_effect_and_say_why(make):
    async with make(AsyncEmbeddedNode, size=2) as node:
        hasty = node.with_timeout(0.001)
        with pytest.raises(NotExecutedError, match=r"never will be: timed out.* knows no leader"):
            await hasty.call(Shelf.put, "a")
        with pytest.raises(UnavailableError, match="no connection to node 2"):
            await hasty.call(Shelf.count)
        with pytest.raises(UnavailableError, match="the wait for a leader timed out"):
            await hasty.wait_for_leader()
        with pytest.raises(TimeoutError) as raised:
            async with asyncio.timeout(0):
                await node.call(Shelf.put, "b")
        assert raised.value.__context__.__notes__ == [
            "Shelf.put was not executed and never will be"
        ]
        waits = [node.call(Shelf.put, "c"), node.wait_for_leader(), node.wait_until(Shelf.count)]
        ended = asyncio.gather(*waits, return_exceptions=True)
        await asyncio.sleep(0)
    assert [type(error) for error in await ended] == [NodeStoppedError] * 3


@pytest.mark.long
async def test_calls_under_way_finish_before_the_node_stops(make):
    async with make(AsyncEmbeddedNode) as node:
        await node.wait_for_leader()
        calls = asyncio.gather(*(node.call(Shelf.put, "a") for _ in range(3)))
        await asyncio.sleep(0)
    assert await calls == [1, 2, 3]


@pytest.mark.long
async def test_a_stopped_node_says_so_in_every_call(make):
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    leaders = asyncio.Queue()
    async with make(AsyncEmbeddedNode) as node:
        await node.call(Shelf.put, "a")
        node.on_leader(leaders.put_nowait)
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, unlimited[1]))
        try:
            with pytest.raises(OutcomeUnknownError, match="node 1 has stopped after"):
                await node.call(Shelf.put, "b")
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
        for call in (node.call(Shelf.put, "c"), node.call(Shelf.count), node.status()):
            with pytest.raises(NodeStoppedError) as raised:
                await call
            assert isinstance(raised.value.__cause__, StorageError)
        assert [await leaders.get(), await leaders.get()] == [1, None]


async def test_callbacks_harm_neither_each_other_nor_the_node(make, caplog):
    counts, removed_runs = asyncio.Queue(), []

    async def count():
        counts.put_nowait(await node.call(Shelf.count))
        raise KeyError("a mistake")

    async with make(AsyncEmbeddedNode) as node:
        await node.call(Shelf.put, "a")
        node.on_change(asyncio.Event().wait)
        node.on_change(count)
        node.on_change(lambda: removed_runs.append(1))()
        waiting = asyncio.create_task(node.wait_until(Shelf.has, "c"))
        for expected, item in enumerate("bc", 2):
            assert not waiting.done()
            await node.call(Shelf.put, item)
            assert await counts.get() == expected
        assert await waiting is True
    assert not removed_runs
    assert "a mistake" in caplog.text


def release_2():

    class Shelf(shelf.Shelf, version=2):
        @command(since=2)
        def clear(self) -> None:
            self.items.clear()

    return Shelf


@pytest.mark.long
async def test_a_new_command_is_refused_until_its_version_is_in_force(make):
    newer = release_2()
    async with make(AsyncEmbeddedNode, 1, size=2), make(AsyncEmbeddedNode, 2, size=2) as two:
        await two.call(Shelf.put, "a")
    async with (
        make(AsyncEmbeddedNode, 1, size=2),
        make(AsyncEmbeddedNode, 2, size=2, cls=newer) as two,
    ):
        with pytest.raises(VersionNotInForceError):
            await two.call(newer.clear)
        assert await two.call(newer.count) == 1
        calls = two.call(newer.clear), two.call(newer.put, "b")
        refused, count = await asyncio.gather(*calls, return_exceptions=True)
        assert "needs version 2 of the class, and version 1 is in force" in str(refused)
        assert count == 2


async def test_the_first_command_of_a_later_version_is_not_overtaken(make):
    newer = release_2()
    async with make(AsyncEmbeddedNode, cls=newer) as node:
        await asyncio.gather(node.call(newer.clear), node.call(newer.put, "a"))
        assert await node.call(newer.count) == 1


async def test_a_call_from_another_loop_is_refused(make):
    async with make(AsyncEmbeddedNode) as node:
        with pytest.raises(RuntimeError, match="runs on another event loop"):
            await asyncio.to_thread(asyncio.run, node.call(Shelf.count))
