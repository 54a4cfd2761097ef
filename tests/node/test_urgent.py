"""A node first does what other nodes wait for, and then everything else."""

import asyncio

import pytest
from tests.node.memory_cluster import Cluster

from quorate.raft.messages import AppendEntriesAnswer, ReadIndex, ReadIndexAnswer
from quorate.server.driver import Driver


def test_follower_writes_before_applying():
    cluster = Cluster(3)
    leader = cluster.run_until_led()
    node = cluster.followers[0].node
    client = leader.connect()
    client.send("SET", "k", "v")
    cluster.settle()
    applied = node.state.last_applied
    assert applied < leader.node.state.last_applied, "the next message tells that it is committed"
    client.send("SET", "k", "w")
    leader.turn()
    packet = next(each for each in cluster.network.take() if each.to == cluster.followers[0].id)
    node.replica.receive(packet.sender, packet.message, cluster.now)
    urgent = node.replica.take_urgent(cluster.now)
    assert urgent is not None
    assert urgent.write is not None
    assert node.replica.take_urgent(cluster.now) is None, "the answer waits for the disk"
    node.replica.persisted(urgent.write.number, cluster.now, raft_state_bytes=0)
    urgent = node.replica.take_urgent(cluster.now)
    assert urgent is not None
    (envelope,) = urgent.messages
    assert isinstance(envelope.message, AppendEntriesAnswer)
    assert envelope.message.success
    assert node.state.last_applied == applied
    assert node.replica.take_urgent(cluster.now) is None
    node.take_ready(cluster.now)
    assert node.state.last_applied > applied


def test_write_of_a_leader_is_not_urgent():
    """A leader returns its write and its messages together. Replies to clients wait for neither."""
    cluster = Cluster(3)
    leader = cluster.run_until_led()
    cluster.settle()
    leader.connect().send("SET", "k", "v")
    leader.read_clients()
    assert leader.node.replica.take_urgent(cluster.now) is None
    assert leader.node.take_ready(cluster.now).replica.write is not None


class RecordedPeers:
    """Records each message of a driver, with the last entry that its node had applied by then."""

    def __init__(self, node):
        self.sent = []
        self._node = node

    def send(self, _to, messages):
        self.sent += [(type(each), self._node.state.last_applied) for each in messages]

    def members_changed(self, _membership):
        pass

    def level_raised(self, _level):
        pass


@pytest.mark.interpreted
async def test_leader_sends_a_read_index_before_applying(monkeypatch):
    cluster = Cluster(3)
    leader = cluster.run_until_led()
    cluster.settle()
    node, follower = leader.node, cluster.followers[0].id
    leader.connect().send("SET", "k", "v")
    leader.turn()
    leader.complete_write()
    term, index = node.raft.current_term, node.raft.last_index
    request = next(each.message for each in cluster.network.take() if each.to == follower)
    monkeypatch.setattr("quorate.server.driver.monotonic_us", lambda: leader.now)
    peers, turned = RecordedPeers(node), asyncio.Event()
    driver = Driver(node, asyncio.get_running_loop(), peers=peers, log=None, snapshots=None)
    driver.after_turn = turned.set
    answer = AppendEntriesAnswer(
        request.id, term, success=True, match_index=index, conflict_index=0, conflict_term=0
    )
    driver.received(follower, [answer, ReadIndex(id=1, term=term)])
    await turned.wait()
    driver.stop()
    assert node.state.last_applied == index
    assert (ReadIndexAnswer, index - 1) in peers.sent
