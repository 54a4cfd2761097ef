"""A follower first writes the leader's entries and answers, and then does everything else."""

from __future__ import annotations

from tests.node.memory_cluster import Cluster

from quorate.raft.messages import AppendEntriesAnswer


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


def test_nothing_of_a_leader_is_urgent():
    """A leader returns its write and its messages together. Replies to clients wait for neither."""
    cluster = Cluster(3)
    leader = cluster.run_until_led()
    cluster.settle()
    leader.connect().send("SET", "k", "v")
    leader.read_clients()
    assert leader.node.replica.take_urgent(cluster.now) is None
    assert leader.node.take_ready(cluster.now).replica.write is not None
