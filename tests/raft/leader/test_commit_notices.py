"""A follower that asks for it learns of a commit soon, unless an entry tells it earlier."""

from tests.raft.cluster import RaftCluster

from quorate.raft.leader.leader import COMMIT_NOTICE_US, QUIET_US
from quorate.raft.messages import AppendEntries
from quorate.raft.settings import SPARE_DELAY_US, Settings


def with_listener(node, settings=None):
    cluster = RaftCluster(3, settings=settings or Settings())
    cluster.elect(1)
    cluster[node].raft.want_commits(is_wanted=True)
    commit(cluster)
    return cluster


def commit(cluster):
    entry = cluster.propose(1)
    cluster.deliver()
    return entry.index


def let_pass(cluster, microseconds):
    """Returns the requests that the leader then sends."""
    cluster.advance(microseconds)
    cluster.wake()
    cluster.collect()
    sent = [each for each in cluster.network if isinstance(each.message, AppendEntries)]
    cluster.deliver()
    return sent


def test_only_the_follower_that_asks_is_told():
    cluster = with_listener(2)
    index = commit(cluster)
    assert cluster[1].raft.deadline() == cluster[1].now + COMMIT_NOTICE_US
    assert [packet.to for packet in let_pass(cluster, COMMIT_NOTICE_US)] == [2]
    assert (cluster[2].raft.commit_index, cluster[3].raft.commit_index) == (index, index - 1)


def test_commit_after_a_pause_is_reported_at_once():
    cluster = with_listener(2)
    let_pass(cluster, QUIET_US)
    assert commit(cluster) == cluster[2].raft.commit_index


def test_writes_in_sequence_cause_no_further_request():
    cluster = with_listener(2)
    for _ in range(5):
        commit(cluster)
        assert not let_pass(cluster, COMMIT_NOTICE_US - 1)


def test_follower_that_begins_to_ask_after_the_commit_is_told():
    cluster = with_listener(2)
    cluster[2].raft.want_commits(is_wanted=False)
    commit(cluster)
    let_pass(cluster, COMMIT_NOTICE_US)
    cluster[3].raft.want_commits(is_wanted=True)
    index = commit(cluster)
    assert cluster[3].raft.commit_index == index


def test_spare_gets_its_entries_once_the_leader_is_idle():
    cluster = with_listener(3, Settings(spare_delay_us=SPARE_DELAY_US))
    cluster[2].raft.want_commits(is_wanted=True)  # or node 2 would be the spare one
    commit(cluster)
    let_pass(cluster, SPARE_DELAY_US)
    commit(cluster)
    index = commit(cluster)
    assert cluster[3].raft.last_index < index
    let_pass(cluster, COMMIT_NOTICE_US)
    assert cluster[3].raft.commit_index == index
