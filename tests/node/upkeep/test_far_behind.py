"""A node that is far behind a majority sheds its clients, however busy it is.

A follower behind a slow line kept them for as long as bytes moved, and nothing reported it.
"""

from collections import deque

import pytest
from tests.node.memory_cluster import SECOND
from tests.node.slow_entries import LONG, SlowCluster, outcomes

from quorate.admin.explanation import explanation
from quorate.raft.messages import InstallSnapshot
from quorate.replica.settings import SnapshotSettings

pytestmark = pytest.mark.long


def listeners(cluster, server):
    """Returns a cache, a subscriber and a worker, which send nothing more."""
    clients = [
        cluster.client(server, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "k")),
        cluster.client(server, ("SUBSCRIBE", "news")),
        cluster.client(server, ("BLPOP", "jobs", 0)),
    ]
    cluster.wait(0.5)
    return clients


def write_for(cluster, seconds, size=1):
    for _ in range(2 * seconds):
        cluster.client(cluster.leader, ("SET", "k", "x" * size))
        cluster.wait(0.5)


def starve(cluster, server):
    """Lets heartbeats and pieces reach a server, but no whole entry or chunk."""
    receive = server.receive

    def receive_little(packet):
        server.node.replica.sign_of_life(packet.sender, cluster.now)
        message = packet.message
        if not (isinstance(message, InstallSnapshot) or getattr(message, "entries", ())):
            receive(packet)

    server.receive = receive_little


def explained(cluster):
    return "\n".join(explanation([server.node.status() for server in cluster.up])[0])


@pytest.mark.parametrize("case", ["entries", "snapshot"])
def test_follower_behind_a_slow_line(case):
    cluster = SlowCluster(snapshots=SnapshotSettings(max_raft_state=20_000))
    follower = cluster.followers[0]
    clients = listeners(cluster, follower)
    starve(cluster, follower)
    write_for(cluster, 9, 5_000 if case == "snapshot" else 1)
    reader = cluster.client(follower, ("GET", "k"))
    assert not any(client.is_closed for client in clients)
    cluster.wait(2)
    assert all(client.is_closed for client in clients)
    assert outcomes(reader) == ["UNAVAILABLE"]
    assert "[far-behind]" in explained(cluster)
    late = [cluster.client(follower, (command, "k")) for command in ("GET", "SUBSCRIBE")]
    cluster.wait(3.5)
    assert [outcomes(client) for client in late] == [["UNAVAILABLE"], ["NOTEXECUTED"]]
    del follower.receive
    cluster.wait(10)
    assert cluster.ask(follower, "EXISTS", "k") == 1
    assert "nothing is wrong" in explained(cluster)


def test_follower_whose_heartbeats_queue_up_too():
    cluster = SlowCluster()
    follower = cluster.followers[0]
    client = cluster.client(follower, ("BLPOP", "jobs", 0))
    cluster.wait(0.5)
    receive, line, began = follower.receive, deque(), cluster.now

    def receive_at_half_speed(packet):
        line.append((2 * cluster.now - began, packet))
        while line and line[0][0] <= cluster.now:
            receive(line.popleft()[1])

    follower.receive = receive_at_half_speed
    write_for(cluster, 20)
    assert cluster.now - line[0][0] < SECOND
    assert client.is_closed


def test_follower_with_a_stalled_disk():
    cluster = SlowCluster()
    follower = cluster.followers[0]
    clients = listeners(cluster, follower)
    follower.writes_are_stalled = True
    write_for(cluster, 3, 500_000)
    cluster.wait(11)
    assert all(client.is_closed for client in clients)


@pytest.mark.parametrize("seconds", [(60, 1, 1), (1, 60, 1)], ids=["leader", "follower"])
def test_node_with_a_slow_processor(seconds):
    cluster = SlowCluster()
    slow = (cluster.leader, *cluster.followers)[seconds.index(60)]
    quick = cluster.followers[1]
    leaving, staying = listeners(cluster, slow), listeners(cluster, quick)
    cluster.stall(*seconds)
    writer = cluster.client(quick, ("INCR", "n"))
    cluster.wait(17)
    assert all(client.is_closed for client in leaving)
    assert not any(client.is_closed for client in staying)
    assert cluster.leader is not slow
    assert outcomes(writer) == [1]
    assert "applies entries too slowly" in explained(cluster)


def elect_during_replay(*seconds):
    """Restarts both followers with replays of these lengths. Only the first can then be elected."""
    cluster = SlowCluster()
    leader, (elected, other) = cluster.leader, cluster.followers
    cluster.ask(leader, *LONG)
    write_for(cluster, 2)
    for server, duration in zip((elected, other), seconds, strict=True):
        cluster.reboot(server)
        cluster.durations[server] = duration
        cluster.wait(0.3)
    cluster.cut.add((leader.id, other.id))
    assert cluster.ask(leader, "INCR", "n") == 1
    cluster.crash(leader)
    return cluster, elected, other


def test_node_that_is_elected_during_its_replay_hands_over_at_once():
    """Writes waited for the whole replay: as a part of each majority, it was never far behind."""
    cluster, _, other = elect_during_replay(8, 0)
    writer = cluster.client(other, ("INCR", "n"))
    cluster.wait(0.6)
    assert outcomes(writer) == [2]


def test_leader_in_its_replay_stays_until_a_follower_has_ended_its_own():
    cluster, elected, other = elect_during_replay(8, 3)
    term = elected.node.raft.current_term
    cluster.wait(2)
    assert (cluster.leader, elected.node.raft.current_term) == (elected, term + 1)
    cluster.wait(2)
    assert (cluster.leader, other.node.raft.current_term) == (other, term + 2)


def test_nodes_that_all_load_their_snapshots_keep_one_leader():
    """Each took itself to be far behind the others, and passed the leadership on."""
    cluster = SlowCluster(snapshots=SnapshotSettings(max_raft_state=20_000))
    write_for(cluster, 5, 5_000)
    for server in cluster.up:
        cluster.reboot(server)
        server.snapshots_are_stalled = True
    cluster.wait(3)
    term = cluster.leader.node.raft.current_term
    cluster.wait(20)
    assert all(server.node.replica.is_restoring for server in cluster.up)
    assert cluster.leader.node.raft.current_term == term
    first = cluster.followers[0]
    first.snapshots_are_stalled = False
    cluster.wait(1)
    assert (cluster.leader, first.node.raft.current_term) == (first, term + 1)
    assert cluster.ask(first, "INCR", "n") == 1
