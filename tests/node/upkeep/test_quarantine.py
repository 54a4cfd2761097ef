"""A node that differs from the others votes and stores, and keeps its state to itself."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.raft.messages import AppendEntriesAnswer, ForwardAnswer, InstallSnapshot
from quorate.replica.settings import SnapshotSettings
from quorate.wire.announcement import COMPARISON

CAUSE = "its data differs"


def quarantine(server):
    server.node.quarantine(CAUSE, server.now)
    server.has_input = True


def codes(client):
    return [str(reply).split()[0] for reply in client.take_replies()]


def ask(cluster, server, *words, within_s=3):
    client = server.connect()
    client.send(*words)
    cluster.settle()
    for _ in range(int(within_s * 20)):
        if replies := client.take_replies():
            return replies[0]
        cluster.run(SECOND // 20)
    return client.take_replies()[0]


@pytest.mark.parametrize(
    "words",
    [("GET", "k"), ("INCR", "n"), ("DBSIZE",), ("QUORATE.SESSION",), ("QUORATE.BACKUP", "BEGIN")],
)
@pytest.mark.long
def test_it_refuses_data_also_after_a_restart(cluster, words):
    server = cluster.followers[0]
    quarantine(server)
    assert "NOTLEADER this node is quarantined" in str(ask(cluster, server, *words))
    cluster.crash(server)
    cluster.restart(server)
    cluster.run_until_led()
    assert "NOTLEADER this node is quarantined" in str(ask(cluster, server, *words))
    assert server.node.status().quarantine.cause == CAUSE
    assert ask(cluster, server, "PING") == b"PONG"


def test_it_still_counts_for_the_majority(cluster):
    server, other = cluster.followers
    quarantine(server)
    cluster.crash(other)
    assert ask(cluster, cluster.leader, "INCR", "n") == 1


@pytest.mark.long
@pytest.mark.parametrize("turns", range(8))
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_commands_that_wait_get_nothing_from_its_state(cluster, role, turns):
    server = cluster.leader if role == "leader" else cluster.followers[0]
    clients = [server.connect() for _ in range(3)]
    clients[0].send("GET", "n")
    clients[1].send("INCR", "n")
    for words in (("GET", "n"), ("INCR", "n"), ("GET", "n")):
        clients[2].send(*words)
    for _ in range(turns):
        cluster.step()
    for client in clients:
        client.take()
    quarantine(server)
    cluster.run(SECOND)
    for client in clients:
        assert set(codes(client)) <= {"NOTLEADER", "UNKNOWN"}


def test_a_confirmed_read_of_a_client_that_does_not_read_is_not_answered(cluster):
    server = cluster.leader
    client = server.connect()
    client.send("GET", "k")
    cluster.step()
    client.stop_reading()
    cluster.settle()
    quarantine(server)
    cluster.settle()
    assert client.is_closed
    assert client.take() == b""


def test_a_backup_under_way_ends(cluster):
    server = cluster.followers[0]
    client = server.connect()
    client.send("QUORATE.BACKUP", "BEGIN")
    cluster.run(SECOND)
    assert client.take_replies() == [b"OK"]
    quarantine(server)
    cluster.settle()
    assert client.is_closed


@pytest.mark.long
def test_a_leader_hands_over_at_once_and_passes_no_result_on(cluster):
    leader, follower = cluster.leader, cluster.followers[0]
    assert ask(cluster, follower, "INCR", "n") == 1
    cluster.holds = lambda packet: isinstance(packet.message, AppendEntriesAnswer)
    client = follower.connect()
    client.send("INCR", "n")
    cluster.settle()
    results = []

    def note(packet):
        if packet.sender == leader.id and isinstance(packet.message, ForwardAnswer):
            results.append(packet.message.data)

    cluster.loses = note
    quarantine(leader)
    cluster.release()
    assert cluster.leader is not leader
    cluster.run(SECOND)
    assert not any(results)
    assert client.take_replies() == [2]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_it_is_not_elected_while_another_node_can_be(seed):
    cluster = Cluster(seed=seed)
    leader = cluster.run_until_led()
    cluster.run(SECOND)
    term, (server, other) = leader.node.raft.current_term, cluster.followers
    quarantine(server)
    cluster.crash(leader)
    assert cluster.run_until_led() is other
    assert other.node.raft.current_term == term + 1


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_the_cluster_goes_on_if_only_its_log_has_a_committed_write(seed):
    cluster = Cluster(seed=seed)
    leader = cluster.run_until_led()
    server, other = cluster.followers
    quarantine(server)
    cluster.isolate(other.id)
    assert ask(cluster, leader, "INCR", "n") == 1
    cluster.crash(leader)
    cluster.heal()
    assert ask(cluster, other, "INCR", "n") == 2
    assert cluster.leader is other


def test_the_cluster_goes_on_if_the_other_voter_does_not_know_that_it_votes():
    cluster = Cluster(2)
    leader = cluster.run_until_led()
    (server,), new = cluster.followers, cluster.add(3)
    quarantine(server)
    cluster.loses = lambda packet: packet.to == 3 and leader.node.raft.configuration.is_voter(3)
    ask(cluster, leader, "QUORATE.MEMBER", "ADD", 3, "peer:3", "client:3", "data-3")
    cluster.run(SECOND)
    assert server.node.raft.configuration.is_voter(new.id)
    assert not new.node.raft.configuration.is_voter(new.id)
    cluster.crash(leader)
    cluster.heal()
    cluster.loses = lambda _: False
    cluster.run(3 * SECOND)
    assert ask(cluster, new, "INCR", "n") == 1


@pytest.mark.long
@pytest.mark.parametrize("second", range(4))
def test_two_of_five_do_not_hand_over_to_each_other_for_ever(second):
    cluster = Cluster(5, features=(COMPARISON,))
    first = cluster.run_until_led()
    cluster.run(SECOND)
    both = (first, cluster.followers[second])
    for server in both:
        quarantine(server)
    cluster.run(SECOND)
    assert cluster.leader not in both


@pytest.mark.parametrize("which", range(2))
def test_a_leader_that_stops_hands_over_to_the_other_voter(which):
    cluster = Cluster(features=(COMPARISON,))
    leader = cluster.run_until_led()
    server, other = cluster.followers[which], cluster.followers[1 - which]
    quarantine(server)
    cluster.run(SECOND // 2)
    leader.node.transfer_leadership(cluster.now)
    leader.has_input = True
    cluster.settle()
    assert cluster.leader is other


@pytest.mark.long
def test_a_full_disk_still_gets_the_mark(cluster):
    server = cluster.followers[0]
    cluster.run(SECOND)
    server.disk.files.limit_capacity(server.disk.used)
    quarantine(server)
    cluster.settle()
    cluster.crash(server)
    server.disk.files.limit_capacity(None)
    cluster.restart(server)
    assert server.node.status().quarantine is not None


@pytest.mark.long
def test_it_sends_no_snapshot_even_if_the_cluster_has_to_wait():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=4096))
    leader = cluster.run_until_led()
    server, other = cluster.followers
    quarantine(server)
    last_index = other.node.raft.last_index
    cluster.crash(other)
    for _ in range(20):
        ask(cluster, leader, "APPEND", "k", "x" * 1000)
        cluster.run(SECOND // 10)
    assert server.node.raft.log_start.index > last_index
    senders = set()

    def note(packet):
        if isinstance(packet.message, InstallSnapshot):
            senders.add(packet.sender)

    cluster.loses = note
    cluster.crash(leader)
    cluster.restart(other)
    cluster.run(5 * SECOND)
    actions = {finding.name: finding.action for finding in server.node.status().findings}
    assert "start the voters that are down" in actions["replica-quarantined"]
    cluster.restart(leader)
    cluster.run(5 * SECOND)
    assert senders == {leader.id}
    assert ask(cluster, other, "STRLEN", "k") == 20_000
