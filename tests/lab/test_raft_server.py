"""The course's Raft interface, on clusters of one and of three servers."""

import pytest
from tests.lab.worlds import in_world

from quorate.lab.environment.costs import VIRTUAL
from quorate.lab.environment.network import LabServer
from quorate.lab.environment.persister import Persister
from quorate.lab.raft.server import ApplyCommand, RaftServer
from quorate.lab.suite import PRODUCTION


class ConnectedServers:
    """Servers that are all connected."""

    def __init__(self, world, servers):
        self.world = world
        self.starts = 0
        self.persisters = [Persister() for _ in range(servers)]
        self.rafts = [self.start(server) for server in range(servers)]

    def start(self, server):
        self.starts += 1
        network, ends = self.world.network, []
        for other in range(len(self.persisters)):
            name = (self.starts, other)
            ends.append(network.make_end(name))
            network.connect(name, other)
            network.enable(name, enabled=True)
        raft = RaftServer(
            self.world.tasks,
            ends,
            server,
            self.persisters[server],
            settings=PRODUCTION,
            rng=self.world.new_rng(),
            costs=VIRTUAL,
        )
        network.add_server(server, LabServer({"Raft": raft}))
        return raft

    async def leader(self):
        while not any(raft.get_state().is_leader for raft in self.rafts):
            await self.world.sleep(10)
        return next(raft for raft in self.rafts if raft.get_state().is_leader)


@pytest.fixture
def one_server(world):
    return ConnectedServers(world, 1)


@pytest.fixture
def cluster(world):
    return ConnectedServers(world, 3)


def test_new_server_accepts_nothing(cluster):
    for raft in cluster.rafts:
        assert not raft.get_state().is_leader
        assert not raft.start(1).is_leader


@in_world
async def test_all_servers_apply_in_order(cluster):
    leader = await cluster.leader()
    commands = [17, "text", 2**62]
    results = [leader.start(command) for command in commands]
    assert [result.index for result in results] == [1, 2, 3]
    assert {result.term for result in results} == {leader.get_state().term}
    for raft in cluster.rafts:
        for index, command in enumerate(commands, 1):
            assert await raft.apply_channel.take() == ApplyCommand(command, index)


@in_world
async def test_one_turn_sends_one_call_to_each_follower(cluster):
    leader = await cluster.leader()
    await cluster.world.sleep(150)
    before = cluster.world.network.total_count
    for command in range(50):
        leader.start(command)
    await cluster.world.sleep(2)
    assert cluster.world.network.total_count - before == 2


@in_world
async def test_killed_server_does_nothing(one_server):
    raft = await one_server.leader()
    raft.start(1)
    raft.kill()
    before = one_server.persisters[0].read_raft_state()
    assert not raft.start(2).is_leader
    await one_server.world.sleep(1_000)
    assert one_server.persisters[0].read_raft_state() == before
    assert await raft.handle("RequestVote", b"") == b""


@in_world
async def test_crash_loses_unfinished_write(one_server):
    raft = await one_server.leader()
    raft.start(1)
    await raft.apply_channel.take()
    raft.start(2)
    await one_server.world.tasks.sleep(VIRTUAL.write_us // 2)
    raft.kill()
    one_server.persisters[0] = one_server.persisters[0].copy()
    one_server.rafts[0] = one_server.start(0)
    raft = await one_server.leader()
    assert raft.start(3).index == 2


@in_world
async def test_restarted_server_applies_all_again(cluster):
    leader = await cluster.leader()
    for command in (1, 2):
        leader.start(command)
    await cluster.world.sleep(1_000)
    number = (cluster.rafts.index(leader) + 1) % 3
    cluster.rafts[number].kill()
    cluster.rafts[number] = cluster.start(number)
    for index in (1, 2):
        message = await cluster.rafts[number].apply_channel.take()
        assert message == ApplyCommand(index, index)
