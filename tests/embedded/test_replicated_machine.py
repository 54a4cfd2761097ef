"""A user's own state machine on three nodes, over real sockets and disks."""

import asyncio
import contextlib
import resource
import shutil
from functools import partial

import pytest
from tests.embedded.shelf import QUICK

from quorate import NotExecutedError, ReplicatedMachine
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.raft import Settings
from quorate.replica import SimpleMachine
from quorate.storage.errors import OutdatedDataError, StorageError


class Counter(SimpleMachine):
    def __init__(self):
        self.state = 0

    def apply(self, command):
        self.state += int(command)
        return b"%d" % self.state

    def query(self, _query):
        return self.state


@pytest.fixture
def new_node(members, tmp_path):
    def new(node, machine=Counter, settings=QUICK):
        directory = tmp_path / str(node)
        return ReplicatedMachine(
            machine, node=node, members=members, directory=directory, settings=settings
        )

    return new


@pytest.fixture
def alone(members, tmp_path):
    return ReplicatedMachine(
        Counter, node=1, members={1: members[1]}, directory=tmp_path / "1", settings=QUICK
    )


@pytest.mark.long
async def test_commands_run_once_on_all_nodes(new_node):
    usual = partial(new_node, settings=None)
    async with usual(1) as one, usual(2) as two, usual(3) as three:
        replies = await asyncio.gather(*(one.apply(b"1") for _ in range(50)))
        assert replies == [b"%d" % n for n in range(1, 51)]
        assert await two.apply(b"7") == b"57"
        assert [await node.query(None) for node in (one, two, three)] == [57] * 3
        assert one.leader == two.leader == three.leader


@pytest.mark.long
async def test_state_survives_restarts_of_all_nodes(new_node):
    async with new_node(1) as one, new_node(2), new_node(3):
        await one.apply(b"5")
    async with new_node(1) as one, new_node(2):
        assert await one.apply(b"1") == b"6"
        async with new_node(3) as three:
            assert await three.query(None) == 6


@pytest.mark.long
async def test_other_nodes_go_on_without_the_leader(new_node):
    async with contextlib.AsyncExitStack() as stack:
        nodes = {node: await stack.enter_async_context(new_node(node)) for node in (1, 2, 3)}
        await nodes[1].apply(b"1")
        leader = nodes.pop(nodes[1].leader)
        await leader.__aexit__(None, None, None)
        for node in nodes.values():
            await node.apply(b"1")
        assert await node.query(None) == 3
        with pytest.raises(NotExecutedError, match="was stopped"):
            await leader.apply(b"1")


@pytest.mark.long
async def test_a_cancelled_call_mixes_up_no_replies(new_node):
    async with new_node(1) as one, new_node(2), new_node(3):
        await one.apply(b"1")
        cancelled = asyncio.create_task(one.apply(b"10"))
        await asyncio.sleep(0)
        cancelled.cancel()
        assert await one.apply(b"100") == b"111"


async def test_directory_of_another_node_is_refused(new_node, members, tmp_path):
    async with new_node(1):
        pass
    wrong = ReplicatedMachine(Counter, node=2, members=members, directory=tmp_path / "1")
    with pytest.raises(ValueError, match="belongs to node 1 of cluster 'machine'"):
        async with wrong:
            pass


def test_node_has_to_be_a_member(new_node):
    with pytest.raises(ValueError, match=r"node 4 is not among the members \[1, 2, 3\]"):
        new_node(4)


async def test_too_large_command_is_refused(new_node):
    with pytest.raises(ValueError, match="at most 1048576 bytes"):
        await new_node(1).apply(b"x" * 1048577)


@pytest.mark.long
async def test_error_in_a_query_reaches_its_caller(new_node):
    class Strict(Counter):
        def query(self, query):
            return {"total": self.state}[query]

    async with new_node(1, Strict) as one, new_node(2, Strict), new_node(3, Strict):
        await one.apply(b"5")
        with pytest.raises(KeyError, match="sum"):
            await one.query("sum")
        assert await one.query("total") == 5


async def test_error_in_apply_stops_the_node(alone):
    async with alone as node:
        await node.apply(b"1")
        for command in (b"one", b"1"):
            with pytest.raises(ValueError, match="invalid literal"):
                await node.apply(command)
        with pytest.raises(ValueError, match="invalid literal"):
            await node.query(None)


async def test_failed_disk_stops_the_node(alone):
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    async with alone as node:
        await node.apply(b"1")
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, unlimited[1]))
        try:
            with pytest.raises(StorageError):
                await node.apply(b"1")
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
        with pytest.raises(StorageError):
            await node.apply(b"1")


@pytest.mark.long
async def test_node_starts_again_after_it_has_stopped(alone):
    for total in (b"1", b"2"):
        async with alone as node:
            assert await node.apply(b"1") == total


@pytest.mark.long
async def test_calls_end_when_nothing_waits_for_the_nodes_end(new_node):
    node = await new_node(1).__aenter__()
    call = asyncio.create_task(node.apply(b"1"))  # there is no majority
    await asyncio.sleep(0)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await node.__aexit__(None, None, None)
    with pytest.raises(NotExecutedError, match="node 1 was stopped"):
        await call


@pytest.mark.long
async def test_old_copy_of_a_directory_stops_its_node(new_node, tmp_path):
    async with new_node(1) as one, new_node(2):
        async with new_node(3) as three:
            await three.apply(b"1")
        shutil.copytree(tmp_path / "3", tmp_path / "copy")
        async with new_node(3) as three:
            await three.apply(b"1")
        shutil.rmtree(tmp_path / "3")
        (tmp_path / "copy").rename(tmp_path / "3")
        async with new_node(3) as three:
            with pytest.raises(OutdatedDataError):
                await three.apply(b"1")
        assert await one.query(None) == 2


@pytest.mark.long
async def test_a_query_between_two_commands(alone):
    """The node took the query for one of the key/value table, and stopped."""
    async with alone:
        calls = [alone.apply(b"1"), alone.query("total"), alone.apply(bytearray(b"2"))]
        assert await asyncio.gather(*calls) == [b"1", 1, b"3"]


@pytest.mark.long
async def test_settings_may_be_floats(new_node):
    settings = NodeSettings(
        raft=Settings(heartbeat_interval_us=10e3, election_timeout_us=50e3, pre_vote=1),
        limits=NodeLimits(command_timeout_us=60e6, max_connections=float("inf")),
    )
    assert type(settings.raft.heartbeat_interval_us) is int
    async with new_node(1, settings=settings) as one, new_node(2, settings=settings), new_node(3):
        assert await one.apply(b"1") == b"1"
        assert await one.query(None) == 1
