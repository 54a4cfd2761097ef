"""A server that handles a large entry is busy for a while. No election should follow from it."""

import pytest
from tests.raft.cluster import RaftCluster

from quorate.raft.settings import Settings

TIMEOUT = Settings().election_timeout_us
SECOND = 1_000_000
LARGE = bytes(64 * SECOND)
"""Servers may be silent for a second longer because of it."""


@pytest.fixture
def cluster():
    cluster = RaftCluster(settings=Settings())
    cluster.elect(1)
    return cluster


def roles_after_silence(cluster):
    """Lets all servers do nothing for 1 s."""
    cluster.advance(SECOND)
    cluster.wake()
    return [cluster[node].raft.role_name for node in (1, 2, 3)]


def test_silence_after_a_large_entry_is_no_failure(cluster):
    cluster.propose(1, LARGE)
    cluster.deliver()
    assert roles_after_silence(cluster) == ["leader", "follower", "follower"]


def test_follower_that_gets_the_entry_late_is_patient_too(cluster):
    cluster.run(SECOND // 5)
    cluster.propose(1, LARGE)
    late = [packet for packet in cluster.network if packet.to == 3]
    cluster.drop(lambda packet: packet.to == 3)
    cluster[1].raft.link_carries(3, is_carrying=True, now=cluster[1].now)
    cluster.run(SECOND // 3)
    for packet in late:
        cluster.hand_over(packet)
    assert cluster[3].raft.handles_large_entry


def test_patience_ends_when_the_entry_is_applied(cluster):
    cluster.propose(1, LARGE)
    cluster.run(5 * SECOND)
    assert roles_after_silence(cluster)[0] == "follower"


def test_patience_ends_on_a_follower_that_cannot_answer(cluster):
    """It once waited for ever to apply the entry, and so did its clients."""
    cluster.cut.add((3, 1))
    cluster.propose(1)  # the leader resends only this entry
    cluster.propose(1, LARGE)
    cluster.deliver()
    assert cluster[3].raft.handles_large_entry
    cluster.run(15 * SECOND)
    assert cluster[3].raft.leader == 1
    assert not cluster[3].raft.handles_large_entry


def test_patience_ends_when_another_leader_lacks_the_entry(cluster):
    cluster.isolate(1)
    cluster.propose(1)
    cluster.propose(1, LARGE)
    cluster.drop()
    cluster.advance(2 * TIMEOUT)
    cluster.elect(2)
    cluster.cut.clear()
    cluster.run(5 * SECOND)
    assert cluster[1].raft.leader == 2
    assert not cluster[1].raft.handles_large_entry


def test_silence_after_small_entries_is_a_failure(cluster):
    cluster.propose(1)
    cluster.deliver()
    assert roles_after_silence(cluster)[0] == "follower"
