"""Followers replace a silent leader soon after the election timeout, and agree on one candidate."""

import pytest
from msgspec.structs import replace
from tests.raft.cluster import RaftCluster

from quorate.raft.messages import PreVote
from quorate.raft.settings import Settings

SETTINGS = Settings()
TIMEOUT_US, HEARTBEAT_US = SETTINGS.election_timeout_us, SETTINGS.heartbeat_interval_us
LATENCY_US = 5_000
ELECTION_US = 10 * LATENCY_US


def cluster_with_leader(size, seed=0, settings=SETTINGS):
    cluster = RaftCluster(size, settings=settings, seed=seed)
    cluster.elect(1)
    return cluster


def send_only_to(cluster, *followers, entry):
    """The leader sends an entry or its next heartbeat, which only these followers receive."""
    if entry:
        cluster.propose(1)
    else:
        cluster.time_out(1)
    cluster.deliver(lambda packet: packet.to in followers)
    cluster.drop()


@pytest.mark.long
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("seed", range(20))
def test_one_election_replaces_a_frozen_leader_within_a_heartbeat_interval(size, seed):
    cluster = cluster_with_leader(size, seed)
    cluster.down.add(1)
    cluster.run(TIMEOUT_US - 1, latency=LATENCY_US)
    assert [server.raft.leader for server in cluster.up] == [1] * (size - 1)
    cluster.run(HEARTBEAT_US + ELECTION_US, latency=LATENCY_US)
    assert cluster.leader.raft.current_term == 2


@pytest.mark.parametrize(("longer_logs", "winner"), [((), 2), ((4, 5), 4)])
def test_crossing_pre_votes_leave_one_candidate(longer_logs, winner):
    cluster = cluster_with_leader(5)
    send_only_to(cluster, *longer_logs, entry=True)
    cluster.down.add(1)
    cluster.advance(TIMEOUT_US + HEARTBEAT_US)
    cluster.wake()
    cluster.deliver(lambda packet: isinstance(packet.message, PreVote))
    assert [each.me for each in cluster.up if each.raft.role_name != "follower"] == [winner]
    cluster.deliver()
    assert cluster.leader.me == winner


def test_follower_gives_a_pre_candidate_time_to_win():
    cluster = cluster_with_leader(5)
    cluster.down.add(1)
    cluster.advance(TIMEOUT_US + HEARTBEAT_US)
    cluster.time_out(5)
    cluster.deliver(lambda packet: isinstance(packet.message, PreVote))
    cluster.wake()
    assert [each.me for each in cluster.up if each.raft.role_name != "follower"] == [5]


def test_longest_log_asks_again_when_the_last_follower_misses_the_leader():
    cluster = cluster_with_leader(3)
    send_only_to(cluster, 2, entry=True)
    send_only_to(cluster, 3, entry=False)
    cluster.down.add(1)
    cluster.time_out(2)
    cluster.deliver()
    assert not cluster[2].raft.is_leader
    cluster.time_out(3)
    cluster.deliver()
    assert cluster[2].raft.is_leader


def test_preferred_candidate_without_a_majority_delays_only_the_first_attempt():
    cluster = cluster_with_leader(5)
    send_only_to(cluster, 2, entry=True)
    cluster.down.add(1)
    cluster.cut |= {(2, 4), (2, 5), (4, 2), (5, 2), (4, 5), (5, 4)}  # only 3 reaches a majority
    cluster.run(5 * TIMEOUT_US, latency=LATENCY_US)
    assert cluster.leader.me == 3


def test_timeouts_without_pre_votes_keep_their_wide_range():
    cluster = cluster_with_leader(5, settings=replace(SETTINGS, pre_vote=False))
    waits_us = [cluster[node].raft.deadline() - cluster[node].now for node in range(2, 6)]
    assert max(waits_us) > TIMEOUT_US + HEARTBEAT_US
