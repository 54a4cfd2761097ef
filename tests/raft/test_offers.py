"""A follower with clients commits one round trip sooner, and reads take that into account."""

import pytest
from tests.raft.cluster import RaftCluster

from quorate.raft.configuration import Member
from quorate.raft.messages import AppendEntries, CommitOffer
from quorate.raft.offers import MAX_OFFERED_AGE_MS, MAX_OFFERED_BYTES, SLOW_WRITE_US
from quorate.raft.settings import Settings


def serving(size=3, *, with_clients=(2,), allows_offers=True):
    cluster = RaftCluster(size, settings=Settings())
    for node, server in cluster.servers.items():
        server.raft.want_commits(is_wanted=node in with_clients)
        if allows_offers:
            server.raft.allow_offers()
    cluster.elect(1)
    cluster.propose(1)
    cluster.deliver()
    return cluster


def offered_to(cluster):
    return [packet.to for packet in cluster.network if isinstance(packet.message, CommitOffer)]


def from_leader(packet):
    return packet.sender == 1


@pytest.mark.parametrize("last_disk", [1, 2])
def test_follower_commits_as_soon_as_both_copies_are_durable(last_disk):
    cluster = serving()
    cluster[last_disk].slow_disk = True
    entry = cluster.propose(1)
    cluster.deliver(from_leader)
    assert cluster[2].raft.commit_index < entry.index
    cluster[last_disk].complete_write()
    cluster.collect()
    cluster.deliver(from_leader)
    assert cluster[2].committed[-1] == entry
    assert cluster[1].raft.commit_index == cluster[3].raft.commit_index < entry.index


@pytest.mark.parametrize(
    "options",
    [{"with_clients": ()}, {"size": 4}, {"size": 5}, {"allows_offers": False}],
    ids=str,
)
def test_offers_need_clients_three_voters_and_the_callers_consent(options):
    cluster = serving(**options)
    cluster.propose(1)
    assert offered_to(cluster) == []


def test_large_entry_is_not_offered():
    cluster = serving()
    cluster.propose(1, bytes(MAX_OFFERED_BYTES))
    cluster.propose(1)
    assert offered_to(cluster) == []


def test_follower_that_lags_gets_no_offers_until_it_has_caught_up():
    cluster = serving()
    cluster.propose(1)
    cluster.deliver(lambda packet: packet.sender != 2)
    cluster.advance(1000 * (MAX_OFFERED_AGE_MS + 1))
    cluster.propose(1)
    assert offered_to(cluster) == []
    cluster.deliver()
    cluster.propose(1)
    assert offered_to(cluster) == [2]


def test_no_offers_during_a_membership_change_or_to_a_learner():
    cluster = serving(with_clients=(2, 3))
    cluster.change(1, cluster[1].raft.configuration.without(3))
    cluster.propose(1)
    assert offered_to(cluster) == []
    cluster.deliver()
    cluster.change(1, cluster[1].raft.configuration.with_learner(Member(3), promote=False))
    cluster.deliver()
    cluster.propose(1)
    assert offered_to(cluster) == [2]


def test_read_waits_for_an_offered_entry_but_not_for_the_follower_that_got_the_offer():
    cluster = serving()
    cluster.crash(2)
    cluster[3].slow_disk = True
    entry = cluster.propose(1)
    cluster.read(3, ticket=7)
    cluster.deliver()
    assert [read.index for read in cluster[3].reads] == [entry.index]
    cluster[3].complete_write()
    cluster.collect()
    cluster.deliver()
    assert cluster[1].raft.commit_index == cluster[3].raft.commit_index == entry.index


def test_learner_with_a_waiting_read_gets_one_notice_when_the_offered_entry_commits():
    cluster = serving()
    cluster.change(1, cluster[1].raft.configuration.without(3))
    cluster.deliver()
    cluster.change(1, cluster[1].raft.configuration.with_learner(Member(3), promote=False))
    cluster.deliver()
    cluster[2].slow_disk = True
    entry = cluster.propose(1)
    cluster.read(3, ticket=7)
    cluster.deliver()  # would never end if the leader kept sending its old commit index
    assert [read.index for read in cluster[3].reads] == [entry.index]
    cluster[2].complete_write()
    cluster.collect()
    cluster.deliver(lambda packet: packet.to == 1)
    assert [(each.to, type(each.message)) for each in cluster.network] == [(3, AppendEntries)]
    cluster.deliver()
    assert cluster[3].raft.commit_index == entry.index


def test_follower_knows_whether_it_commits_early():
    cluster = serving()
    assert [each.raft.commits_early(each.now) for each in cluster.up] == [False, True, True]
    follower = cluster[2]
    follower.slow_disk = True

    def write_in(duration_us):
        cluster.propose(1)
        cluster.deliver()
        cluster.advance(duration_us)
        was_prompt = follower.raft.commits_early(follower.now)
        follower.complete_write()
        return was_prompt, follower.raft.commits_early(follower.now)

    assert write_in(20 * SLOW_WRITE_US) == (False, True)
    assert [write_in(2 * SLOW_WRITE_US) for _ in range(8)][-1] == (False, False)
    assert [write_in(SLOW_WRITE_US // 10) for _ in range(8)][-1] == (True, True)
