"""Requests wait for those of other clients, and an unused follower applies entries later."""

import pytest
from tests.raft.cluster import RaftCluster

from quorate.raft.messages import AppendEntries, ForwardAnswer
from quorate.server.batching import (
    CLIENT_PAUSE_US,
    FEW_CLIENTS,
    MAX_PERIOD_US,
    MAX_WAIT_US,
    TURN_US,
    Batcher,
    Postponer,
)

MANY = FEW_CLIENTS + 1

APPEND = [
    AppendEntries(id=1, term=1, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=())
]
NOW = 1_000_000


def batcher_after(replies):
    """Returns the state after a turn with this many replies."""
    batcher = Batcher()
    batcher.replies_sent(replies)
    return batcher


def test_few_clients_never_wait():
    for replies in range(FEW_CLIENTS + 1):
        batcher = batcher_after(replies)
        batcher.data_arrived()
        assert not batcher.should_wait(0)
        assert not batcher.needs_check


def test_waits_while_data_arrives():
    batcher = batcher_after(MANY)
    for now in range(5):
        batcher.data_arrived()
        assert batcher.should_wait(now)
        assert batcher.needs_check
    assert not batcher.should_wait(5), "no data since the last check"
    assert not batcher.needs_check


def test_waits_once_after_replies():
    batcher = batcher_after(MANY)
    assert batcher.needs_check, "a check shows whether the clients send again"
    assert batcher.should_wait(0)
    assert not batcher.should_wait(1)


def test_wait_is_bounded():
    batcher = batcher_after(MANY)
    for now in (0, MAX_WAIT_US - 1):
        batcher.data_arrived()
        assert batcher.should_wait(now)
    batcher.data_arrived()
    assert not batcher.should_wait(MAX_WAIT_US)
    batcher.data_arrived()
    assert batcher.should_wait(MAX_WAIT_US), "the next wait has a time of its own"


def test_turn_without_replies_changes_nothing():
    batcher = batcher_after(MANY)
    assert batcher.should_wait(0)
    batcher.replies_sent(0)
    batcher.data_arrived()
    assert batcher.should_wait(1)


@pytest.fixture
def cluster():
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.propose(1)
    cluster.deliver()
    return cluster


def after_turn(raft, *, took_us=1, awaits_commits=False):
    postponer = Postponer(raft)
    postponer.turn_ended(NOW - took_us, NOW, awaits_commits=awaits_commits)
    return postponer


@pytest.mark.parametrize(
    ("took_us", "period_us"),
    [(0, MAX_PERIOD_US), (TURN_US, MAX_PERIOD_US), (4 * TURN_US, MAX_PERIOD_US // 4)],
)
def test_period_is_bounded_and_shrinks_after_a_long_turn(cluster, took_us, period_us):
    postponer = after_turn(cluster[2].raft, took_us=took_us)
    assert postponer.may_postpone(APPEND, NOW + period_us - 1)
    assert not postponer.may_postpone(APPEND, NOW + period_us)


def test_other_messages_get_a_turn(cluster):
    assert not after_turn(cluster[2].raft).may_postpone([*APPEND, ForwardAnswer(1, 1, b"")], NOW)


def test_reads_and_listeners_get_every_turn(cluster):
    assert not after_turn(cluster[2].raft, awaits_commits=True).may_postpone(APPEND, NOW)


def test_clients_get_every_turn_until_they_are_silent(cluster):
    postponer = after_turn(cluster[2].raft)
    postponer.data_arrived()
    for now in (NOW, NOW + CLIENT_PAUSE_US - 1, NOW + CLIENT_PAUSE_US + MAX_PERIOD_US):
        postponer.turn_ended(now, now, awaits_commits=False)
        assert postponer.may_postpone(APPEND, now) == (now > NOW + CLIENT_PAUSE_US)


def test_new_leader_gets_a_turn(cluster):
    postponer = after_turn(cluster[2].raft)
    assert cluster[1].raft.transfer_leadership(3, cluster[1].now)
    cluster[1].settle()
    cluster.collect()
    cluster.deliver()
    assert not postponer.may_postpone(APPEND, NOW)


def test_new_members_get_a_turn_and_so_does_their_commit(cluster):
    postponer = after_turn(cluster[2].raft)
    cluster.change(1, cluster[1].raft.configuration.without(3))
    cluster.deliver()
    assert not postponer.may_postpone(APPEND, NOW)
    assert not after_turn(cluster[2].raft).may_postpone(APPEND, NOW)


def test_first_entry_gets_a_turn():
    assert not after_turn(RaftCluster(3)[2].raft).may_postpone(APPEND, NOW)
