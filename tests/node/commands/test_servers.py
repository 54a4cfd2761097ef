"""`QUORATE.SERVERS`: the members' client addresses, and the log index at which they hold."""

import pytest

from quorate.raft.configuration import Member, NodeId

SECOND = 1_000_000
FOUNDERS = [b"client:1", b"client:2", b"client:3"]


def servers(cluster, server):
    """The index and the addresses that a server answers."""
    client = server.connect()
    client.send("QUORATE.SERVERS")
    cluster.settle()
    ((index, *addresses),) = client.take_replies()
    return index, addresses


def do(cluster, *words):
    """An operator's command to the leader, and a second later."""
    client = cluster.leader.connect()
    client.send("QUORATE.MEMBER", *words)
    cluster.settle()
    assert client.take_replies() == [b"OK"]
    cluster.run(SECOND)


@pytest.mark.long
def test_all_members_are_listed(cluster):
    answers = [servers(cluster, server) for server in cluster.up]
    assert answers == [(0, FOUNDERS)] * 3


def test_list_order_and_index(cluster):
    cluster.add(4)
    cluster.add(5)
    do(cluster, "ADD", 4, "peer:4", "client:4", "data-4", "LEARNER")
    do(cluster, "ADD", 5, "peer:5", "client:5", "data-5")
    with_both = [servers(cluster, server) for server in cluster.up]
    assert with_both == [with_both[0]] * 5
    assert with_both[0][0] == cluster.leader.node.raft.membership.index
    assert with_both[0][1] == [*FOUNDERS, b"client:5", b"client:4"]
    do(cluster, "REMOVE", 4)
    index, addresses = servers(cluster, cluster.leader)
    assert index > with_both[0][0]
    assert addresses == [*FOUNDERS, b"client:5"]


def test_uncommitted_change_is_not_listed(cluster):
    leader = cluster.leader
    cluster.add(4)
    cluster.isolate(leader.id)
    client = leader.connect()
    client.send("QUORATE.MEMBER", "ADD", 4, "peer:4", "client:4", "data-4", "LEARNER")
    cluster.settle()
    assert client.take_replies() == [b"OK"]
    assert leader.node.raft.configuration.member(NodeId(4)) is not None
    assert servers(cluster, leader) == (0, FOUNDERS)


def test_members_without_address_are_left_out(cluster):
    raft = cluster.leader.node.raft
    cluster.add(4)
    silent = Member(NodeId(4), peer_address="peer:4", data_id="data-4")
    raft.change_configuration(raft.configuration.with_learner(silent, promote=False), cluster.now)
    cluster.leader.has_input = True
    cluster.run(SECOND)
    index, addresses = servers(cluster, cluster.leader)
    assert index == raft.membership.index
    assert addresses == FOUNDERS


def test_unknown_members(cluster):
    assert servers(cluster, cluster.add(4)) == (0, [])


def test_list_survives_snapshot(cluster):
    cluster.add(4)
    do(cluster, "ADD", 4, "peer:4", "client:4", "data-4")
    server = cluster.leader
    before = servers(cluster, server)
    client = server.connect()
    client.send("QUORATE.SNAPSHOT")
    cluster.settle()
    assert b"started" in client.take()
    cluster.run(SECOND)
    cluster.crash(server)
    cluster.restart(server)
    index, addresses = servers(cluster, server)
    assert addresses == before[1]
    assert index >= before[0]
