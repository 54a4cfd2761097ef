"""Large values on slow links cost no leader, and none is sent twice.

The story: with values of 1 MB on links of 10 Mbit/s, the cluster lost its leader again and again.
Heartbeats waited behind a value, followers stood for election, and each new leader sent it again.
"""

import itertools

import pytest
from tests.node.memory_cluster import encode
from tests.simulated_clusters.cluster import SECOND, TIMEOUT, settings, started

from quorate.protocol.replies import ErrorReply
from quorate.raft.core import Raft
from quorate.raft.messages import AppendEntries
from quorate.simulator.cluster import address_of
from quorate.verification.swarm.workloads.appends import LargeValuesClient
from quorate.verification.swarm.workloads.base import ClientSetup

pytestmark = pytest.mark.long

MEGABYTE = 1_000_000
MBIT = 1_000_000 // 8


def count_leaders_and_copies(monkeypatch, nodes, mbit_per_s):
    """Writes large values for 8 s.

    Returns:
        The number of leaders, and how often a value was sent to one follower at most.
    """
    cluster = started(nodes, settings=settings(segment_size=4 * MEGABYTE))
    copies = {}
    send = cluster.network.send

    def count(sender, to, message, deliver):
        if isinstance(message, AppendEntries):
            for entry in message.entries:
                if len(entry.data) > MEGABYTE // 2:
                    copies[to, entry.index] = copies.get((to, entry.index), 0) + 1
        send(sender, to, message, deliver)

    monkeypatch.setattr(cluster.network, "send", count)
    links = list(itertools.permutations(cluster.servers, 2))
    cluster.network.limit_speed(links, mbit_per_s * MBIT)
    client = LargeValuesClient(
        ClientSetup([address_of(cluster.leader.id)], cluster.dial, cluster.scheduler, cluster.rng),
        min_bytes=MEGABYTE - 1,
        max_bytes=MEGABYTE,
        keys=3,
    )
    client.start()
    cluster.run(8 * SECOND)
    assert len(copies) >= 2 * (nodes - 1)
    return cluster.invariants.leaders, max(copies.values())


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("mbit_per_s", [4, 10])
def test_large_values_cost_no_leader(monkeypatch, nodes, mbit_per_s):
    assert count_leaders_and_copies(monkeypatch, nodes, mbit_per_s) == (1, 1)


@pytest.mark.interpreted
def test_without_pieces_they_do(monkeypatch):
    monkeypatch.setattr("quorate.wire.peer_link.LARGE_MESSAGE_BYTES", 100 * MEGABYTE)
    monkeypatch.setattr("quorate.wire.peer_link.is_large_message", lambda _message: False)
    monkeypatch.setattr(Raft, "sign_of_life", lambda *_arguments: None)
    leaders, copies = count_leaders_and_copies(monkeypatch, 3, 10)
    assert leaders > 1 or copies > 1


def test_leader_that_hears_nobody_steps_down():
    """It once kept leading, because it resent a large entry and counted the receipts as contact."""
    cluster = started()
    leader, followers = cluster.leader, cluster.followers
    cluster.network.block([(follower.id, leader.id) for follower in followers])
    cluster.client(leader).send("SET", "large", bytes(50_000))
    cluster.run(2 * TIMEOUT)
    assert not leader.raft.is_leader
    assert cluster.call(cluster.wait_for_leader(*followers), "SET", "k", "v") == b"OK"


def test_follower_that_cannot_send_answers_its_clients():
    """They once waited for ever, because the leader kept resending a large entry."""
    cluster = started()
    leader, follower = cluster.leader, cluster.followers[0]
    cluster.network.block([(follower.id, leader.id)])
    assert cluster.call(leader, "SET", "large", bytes(50_000)) == b"OK"
    assert isinstance(cluster.call(follower, "GET", "k", within_us=20 * SECOND), ErrorReply)


class Connection:
    """A client of one server that sends one command and keeps the reply."""

    def __init__(self, server, *command):
        self.reply = b""
        connection = server.driver.open_connection(self, "")
        server.node.gateway.clients.client_data(connection, encode(*command), server.clock.now)

    def send_to_client(self, data):
        self.reply += bytes(data)


@pytest.mark.parametrize("writers", [1, 8])
def test_forwarded_writes_get_through_behind_minutes_of_large_values(writers):
    cluster = started(3, settings=settings(segment_size=4 * MEGABYTE))
    follower = next(each for each in cluster.servers.values() if each is not cluster.leader)
    Connection(follower, "SET", "count", 0)
    cluster.run(SECOND)
    cluster.network.limit_speed(list(itertools.permutations(cluster.servers, 2)), MBIT)
    for _ in range(writers):
        Connection(cluster.leader, "SET", "large", bytes(3 * MEGABYTE))
    cluster.run(SECOND)
    small = Connection(follower, "INCR", "count")
    cluster.run(SECOND // 2)
    large = Connection(follower, "SET", "large", bytes(2 * MEGABYTE))
    for _ in range(600):
        if small.reply and large.reply:
            break
        cluster.run(SECOND)
    assert (small.reply, large.reply) == (b":1\r\n", b"+OK\r\n")
