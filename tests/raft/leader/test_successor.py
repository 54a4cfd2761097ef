"""A leader transfers its leadership only to a server that can be reached and can lead."""

from tests.raft.cluster import RaftCluster

from quorate.raft.configuration import NodeId
from quorate.raft.messages import InstallSnapshot
from quorate.raft.settings import Settings

PRODUCTION = Settings()
HEARTBEAT = PRODUCTION.heartbeat_interval_us


def link_changed(cluster, at, peer, *, up):
    cluster[at].raft.link_changed(NodeId(peer), up=up, now=cluster[at].now)


def successor(cluster):
    return cluster[1].raft.successor(cluster[1].now)


def test_cut_off_server_is_no_successor():
    # A server that has just ended still counts as in touch for an election timeout. A leader that
    # is ending too would wait for it in vain.
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.run(HEARTBEAT)
    cluster.isolate(3)
    cluster.propose(1)
    cluster.run(HEARTBEAT)
    assert successor(cluster) == 2
    cluster.isolate(2)
    link_changed(cluster, 1, 2, up=False)
    assert successor(cluster) == 3
    link_changed(cluster, 1, 3, up=False)
    assert successor(cluster) is None
    cluster.heal()
    cluster.run(2 * HEARTBEAT)
    assert successor(cluster) is not None


def test_cut_off_server_is_out_of_touch():
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.run(HEARTBEAT)
    assert cluster[1].raft.followers[NodeId(2)].is_in_touch
    link_changed(cluster, 1, 2, up=False)
    assert not cluster[1].raft.followers[NodeId(2)].is_in_touch


def test_server_without_snapshot_is_no_successor():
    # It never stands for election. But its log looked complete to the leader, which chose it again
    # and again, and blocked all writes each time.
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.propose(1)
    cluster.run(3 * HEARTBEAT)
    for node in (1, 2, 3):
        cluster[node].compact()
    cluster.run(HEARTBEAT)
    cluster.crash(2)
    cluster[2].disk.lose_snapshots()
    cluster.restart(2)
    for _ in range(8):
        cluster.advance(HEARTBEAT)
        cluster.wake()
        cluster.deliver(lambda packet: not isinstance(packet.message, InstallSnapshot))
        cluster.drop()
    assert cluster[2].raft.snapshot_is_lost
    leader = cluster[1].raft
    assert leader.followers[NodeId(2)].match_index == leader.last_index
    assert successor(cluster) == 3


def test_transfer_to_cut_off_server_ends():
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.run(HEARTBEAT)
    leader = cluster[1].raft
    cluster.isolate(2)
    assert leader.transfer_leadership(NodeId(2), cluster[1].now)
    link_changed(cluster, 1, 3, up=False)
    assert leader.is_transferring
    link_changed(cluster, 1, 2, up=False)
    assert not leader.is_transferring
    assert cluster.propose(1) is not None
