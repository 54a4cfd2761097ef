"""Followers that a majority does not need get entries later, unless that delays anything."""

import pytest
from tests.raft.cluster import RaftCluster

from quorate.raft.leader.spares import HEAD_START_US, PAUSE_US
from quorate.raft.messages import AppendEntries, InstallSnapshot
from quorate.raft.settings import Settings

DELAY_US = 5_000


def serving(size=3):
    cluster = RaftCluster(size, settings=Settings(spare_delay_us=DELAY_US))
    cluster.elect(1)
    cluster.propose(1)
    cluster.deliver()
    return cluster


def receivers(cluster):
    """Returns the followers to which entries are on their way."""
    return {
        packet.to
        for packet in cluster.network
        if isinstance(packet.message, AppendEntries) and packet.message.entries
    }


def with_a_spare():
    """Returns a cluster with an entry that is committed without node 3."""
    cluster = serving()
    entry = cluster.propose(1)
    cluster.deliver()
    assert cluster[1].raft.commit_index == entry.index > cluster[3].raft.last_index
    return cluster


@pytest.mark.parametrize(("size", "needed"), [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2), (7, 3)])
def test_a_majority_commits_at_once(size, needed):
    cluster = serving(size)
    entry = cluster.propose(1)
    assert len(receivers(cluster)) == needed
    cluster.deliver()
    assert cluster[1].raft.commit_index == entry.index


def test_a_spare_gets_the_entries_of_a_period_in_one_request():
    cluster = with_a_spare()
    begun = cluster.now
    cluster.propose(1)
    cluster.deliver()
    cluster.time_out(1)
    (packet,) = cluster.network
    assert (cluster.now - begun, packet.to, len(packet.message.entries)) == (DELAY_US, 3, 2)


def test_a_lone_entry_goes_to_all():
    """Under light load each write waited for the end of its period if one disk was slow."""
    cluster = serving()
    cluster.advance(DELAY_US)
    cluster.propose(1)
    assert receivers(cluster) == {2, 3}


def test_the_slowest_follower_is_spare():
    cluster = serving()
    cluster.advance(DELAY_US)
    cluster.propose(1)
    cluster.deliver(lambda packet: packet.to != 2)
    cluster.advance(1_000)
    cluster.deliver()
    cluster.propose(1)
    assert receivers(cluster) == {3}


def test_a_silent_follower_delays_one_entry():
    cluster = serving()
    cluster.isolate(2)
    entry = cluster.propose(1)
    cluster.run(DELAY_US + 2, latency=1)
    assert cluster[1].raft.commit_index == entry.index
    for _ in range(10):
        cluster.run(PAUSE_US // 2, latency=1)
        cluster.propose(1)
        entry = cluster.propose(1)
        cluster.deliver()
        assert cluster[1].raft.commit_index == entry.index


def test_a_slow_disk_of_the_leader_pauses_the_delays():
    cluster = serving()
    cluster[1].slow_disk = True
    cluster.propose(1)
    cluster.run(DELAY_US + 2, latency=1)
    cluster.propose(1)
    entry = cluster.propose(1)
    cluster.deliver()
    assert cluster[1].raft.commit_index == entry.index
    cluster[1].complete_writes()
    cluster.run(PAUSE_US + 10, latency=1)
    cluster.propose(1)
    cluster.deliver()
    cluster.propose(1)
    assert len(receivers(cluster)) == 1


def test_a_lost_link_ends_the_period():
    cluster = with_a_spare()
    cluster[1].raft.link_changed(2, up=False, now=cluster[1].now)
    cluster.propose(1)
    assert 3 in receivers(cluster)


def test_a_read_on_a_spare_does_not_wait():
    cluster = with_a_spare()
    cluster.read(3, 1)
    cluster.deliver()
    assert cluster[3].raft.commit_index == cluster[3].reads[0].index == cluster[1].raft.last_index


def slow_follower_with_clients(kind, *, slower_us):
    """Returns a cluster in which node 3 has clients, and has answered later than node 2."""
    cluster = serving()
    cluster.advance(DELAY_US)
    if kind == "readers":
        cluster.read(3, 1)
        cluster.deliver()
    else:
        cluster[3].raft.want_commits(is_wanted=True)
    cluster.propose(1)
    cluster.deliver(lambda packet: packet.to != 3)
    cluster.advance(slower_us)
    cluster.deliver()
    return cluster


@pytest.mark.parametrize("kind", ["readers", "listeners"])
def test_a_follower_with_clients_leaves_the_other_one_spare(kind):
    cluster = slow_follower_with_clients(kind, slower_us=HEAD_START_US - 1)
    cluster.propose(1)
    assert receivers(cluster) == {3}


def test_a_distant_follower_with_readers_delays_neither_them_nor_commits():
    cluster = slow_follower_with_clients("readers", slower_us=HEAD_START_US + 1)
    cluster.propose(1)
    assert receivers(cluster) == {2, 3}


def test_a_spare_takes_over_without_a_delay():
    cluster = with_a_spare()
    assert cluster[1].raft.transfer_leadership(3, cluster[1].now)
    cluster[1].settle()
    cluster.collect()
    cluster.deliver()
    assert cluster[3].raft.is_leader


def test_the_needed_follower_is_removed_without_a_delay():
    cluster = with_a_spare()
    entry = cluster.change(1, cluster[1].raft.configuration.without(2))
    cluster.deliver()
    assert cluster[1].raft.commit_index == entry.index


def test_a_snapshot_leaves_no_spare_behind():
    cluster = with_a_spare()
    cluster[1].compact()
    cluster.collect()
    cluster.deliver(lambda packet: not isinstance(packet.message, InstallSnapshot))
    assert not cluster.network
    assert cluster[3].raft.last_index == cluster[1].raft.last_index


def test_a_spare_that_cannot_win_starts_the_election_of_another():
    cluster = with_a_spare()
    cluster.crash(1)
    cluster[3].raft.link_changed(1, up=False, now=cluster[3].now)
    cluster.time_out(3)
    cluster[2].raft.link_changed(1, up=False, now=cluster[2].now)
    cluster.deliver()
    assert cluster[2].raft.is_leader
