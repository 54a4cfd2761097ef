"""A read that runs with the write behind it must not wait for an answer that cannot come.

On a busy node a read has no timeout, and the replies behind it would wait with it.
"""

from tests.node.cluster import SECOND, Cluster, encode
from tests.node.test_slices import await_replies, is_busy, sending, started, step_until, write_for

from quorate.raft.messages import AppendEntries, InstallSnapshot
from quorate.replica.settings import SnapshotSettings

PIPELINE = encode("SET", "a", 0) + encode("GET", "a") + encode("SET", "c", 1)
"""The read waits for the first write, and then runs with the second."""


def test_read_ends_when_its_write_times_out():
    cluster = started()
    leader = cluster.leader
    client = sending(leader, PIPELINE)
    cluster.step(100)
    write_for(cluster, leader, 8)
    assert await_replies(cluster, client, turn_us=100) == [b"OK"]
    step_until(cluster, lambda: is_busy(leader))
    began = cluster.now
    read, write = await_replies(cluster, client, 2)
    assert cluster.now - began < 5 * SECOND  # or redis-py would send the write again
    assert str(read).startswith("UNAVAILABLE")
    assert str(write).startswith("UNKNOWN")


def follower_that_needs_a_snapshot():
    """Returns a cluster, a follower that gets neither entries nor snapshots, and its client."""
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=4096))
    cluster.run_until_led()
    follower = cluster.followers[0]
    client = follower.connect()
    client.send("SET", "a", "opens the session")
    cluster.run(SECOND // 5)
    assert client.take_replies() == [b"OK"]

    def carries_data(packet):
        message = packet.message
        has_entries = isinstance(message, AppendEntries) and message.entries
        return packet.to == follower.id and (has_entries or isinstance(message, InstallSnapshot))

    cluster.loses = carries_data
    return cluster, follower, client


def fill_the_log(cluster, follower):
    writer = cluster.leader.connect()
    while cluster.leader.node.raft.log_start.index <= follower.node.raft.last_index + 2:
        writer.send("APPEND", "filler", "x" * 10_000)
        cluster.run(SECOND // 100)


def test_read_ends_when_a_snapshot_covers_its_write():
    cluster, follower, client = follower_that_needs_a_snapshot()
    client.send_raw(PIPELINE)
    cluster.settle()
    fill_the_log(cluster, follower)
    assert client.take_replies() == [b"OK"]
    cluster.heal()
    cluster.run(SECOND)
    read, write = client.take_replies()
    assert str(read).startswith("UNAVAILABLE")
    assert write == b"OK"


def test_read_is_answered_when_its_write_follows_the_snapshot():
    cluster, follower, client = follower_that_needs_a_snapshot()
    fill_the_log(cluster, follower)
    state = follower.node.state
    client.send_raw(PIPELINE)
    cluster.settle()
    cluster.heal()
    cluster.run(SECOND)
    assert follower.node.state is not state
    assert client.take_replies() == [b"OK", b"0", b"OK"]
