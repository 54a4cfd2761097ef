"""A read that runs with the write behind it waits no longer than a write, even on a busy node.

The reply to the write waits for that to the read, and redis-py sends both again after 5 s.
"""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.test_slices import await_replies, is_busy, sending, started, step_until, write_for

from quorate.raft.messages import AppendEntries, Forward, InstallSnapshot
from quorate.replica.settings import SessionLimits, SnapshotSettings

pytestmark = pytest.mark.long

PIPELINE = encode("SET", "a", 0) + encode("GET", "a") + encode("SET", "c", 1)
"""The read waits for the first write, and then runs with the second."""


def with_session(cluster, server):
    client = server.connect()
    client.send("SET", "a", "opens the node's session")
    cluster.run(SECOND // 5)
    assert client.take_replies() == [b"OK"]
    return client


def test_read_times_out_with_its_write():
    cluster = started()
    leader = cluster.leader
    client = sending(leader, PIPELINE)
    cluster.step(100)
    write_for(cluster, leader, 8)
    assert await_replies(cluster, client, turn_us=100) == [b"OK"]
    step_until(cluster, lambda: is_busy(leader))
    began = cluster.now
    read, write = await_replies(cluster, client, 2)
    assert cluster.now - began < 5 * SECOND
    assert str(read).startswith("UNAVAILABLE")
    assert str(write).startswith("UNKNOWN")


def test_read_times_out_when_a_snapshot_covers_its_write():
    """Nothing else ends such a read: it waited for as long as the node had long commands."""
    cluster = started(snapshots=SnapshotSettings(max_raft_state=4096))
    leader, follower = cluster.leader, cluster.followers[0]
    client = with_session(cluster, follower)

    def carries_data(packet):
        message = packet.message
        has_entries = isinstance(message, AppendEntries) and message.entries
        return packet.to == follower.id and (has_entries or isinstance(message, InstallSnapshot))

    cluster.loses = carries_data
    client.send_raw(PIPELINE)
    cluster.settle()
    began = cluster.now
    while leader.node.raft.log_start.index <= follower.node.raft.last_index + 2:
        leader.connect().send("APPEND", "filler", "x" * 10_000)
        cluster.run(SECOND // 100)
    cluster.heal()
    cluster.run(SECOND)
    assert client.take_replies() == [b"OK"]
    write_for(cluster, leader, 8)
    read, write = await_replies(cluster, client, 2)
    assert is_busy(follower)
    assert cluster.now - began < 5 * SECOND
    assert str(read).startswith("UNAVAILABLE")
    assert write == b"OK"


def test_read_that_times_out_before_its_write_is_submitted_is_forgotten():
    """It was abandoned a second time when the session expired, and that stopped the node."""
    cluster = Cluster(session_limits=SessionLimits(ttl_ms=20_000))
    leader = cluster.run_until_led()
    follower = cluster.followers[0]
    client = with_session(cluster, follower)
    cluster.holds = lambda packet: isinstance(packet.message, Forward)
    slow_write = encode("SET", "large", "x" * 2_000_000)  # it gets more time than a read
    client.send_raw(encode("SET", "a", 0) + encode("GET", "a") + slow_write)
    cluster.settle()
    (first,) = cluster.take_held()
    follower.connect().send("SET", "other", "x" * 9_000_000)
    cluster.settle()
    cluster.hand_over(first)
    cluster.run(3 * SECOND + SECOND // 10)
    assert not follower.node.replica.has_room
    cluster.release()
    cluster.run(25 * SECOND)
    _, read, write = client.take_replies()
    assert str(read).startswith("UNAVAILABLE")
    assert write == b"OK"
    for server in (leader, follower):  # their sessions have expired
        server.connect().send("SET", "b", 1)
        cluster.run(SECOND)
    with_session(cluster, follower)
