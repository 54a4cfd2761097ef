"""How the core treats links that are busy with a large message."""

import pytest
from tests.raft.cluster import RaftCluster, Server

from quorate.raft.configuration import NodeId
from quorate.raft.leader.leader import RESENDING_US
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    Forward,
    InstallSnapshot,
    PreVote,
)
from quorate.raft.ready import ForwardLost
from quorate.raft.settings import Settings

SETTINGS = Settings(max_chunk_bytes=8)
TIMEOUT = SETTINGS.election_timeout_us
RETRY = SETTINGS.append_timeout_us
TWO, THREE = NodeId(2), NodeId(3)


def with_entries(server, to):
    return [request for request in server.take(AppendEntries, to=to) if request.entries]


def answer(server, peer, request):
    """Lets a follower answer that it has accepted all entries of a request."""
    match = request.prev_log_index + len(request.entries)
    server.receive(
        peer,
        AppendEntriesAnswer(
            request.id,
            request.term,
            success=True,
            match_index=match,
            conflict_index=0,
            conflict_term=0,
        ),
    )


@pytest.fixture
def leader():
    """A leader of three that has sent an entry to both followers."""
    server = Server(settings=SETTINGS)
    server.win_election()
    server.complete_writes()
    for peer in (2, 3):
        for request in server.take(AppendEntries, to=peer):
            answer(server, peer, request)
    server.propose(b"large")
    assert with_entries(server, 2)
    assert with_entries(server, 3)
    return server


def keep_in_touch(leader, microseconds, *peers):
    """Lets time pass while these followers receive pieces of a message."""
    for _ in range(microseconds // (TIMEOUT // 5)):
        leader.elapse(TIMEOUT // 5)
        for peer in peers:
            leader.raft.sign_of_life(NodeId(peer), leader.now)


def test_carried_entries_are_not_repeated(leader):
    leader.raft.link_carries(TWO, is_carrying=True, now=leader.now)
    keep_in_touch(leader, 10 * TIMEOUT, 2, 3)
    assert with_entries(leader, 2) == []
    assert with_entries(leader, 3)


def test_answer_time_begins_at_delivery(leader):
    leader.raft.link_carries(TWO, is_carrying=True, now=leader.now)
    keep_in_touch(leader, 10 * TIMEOUT, 2, 3)
    leader.raft.link_carries(TWO, is_carrying=False, now=leader.now)
    leader.elapse(RETRY - 1)
    assert with_entries(leader, 2) == []
    leader.elapse(1)
    assert with_entries(leader, 2)


def test_lost_link_repeats_entries(leader):
    leader.raft.link_carries(TWO, is_carrying=True, now=leader.now)
    leader.raft.link_carries(TWO, is_carrying=False, now=leader.now)
    leader.raft.link_changed(TWO, up=False, now=leader.now)
    leader.settle()
    assert with_entries(leader, 2)


def test_leader_stays_during_large_messages(leader):
    keep_in_touch(leader, 10 * TIMEOUT, 2)
    assert leader.raft.is_leader
    leader.elapse(TIMEOUT)
    assert not leader.raft.is_leader


def test_follower_waits_during_large_messages():
    server = Server(settings=SETTINGS)
    heartbeat = AppendEntries(
        id=1, term=1, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=()
    )
    server.receive(2, heartbeat)
    for _ in range(20):
        server.elapse(TIMEOUT // 2)
        server.raft.sign_of_life(TWO, server.now)
    assert server.take(PreVote) == []
    assert server.raft.leader == TWO
    for _ in range(4):  # pieces from another server say nothing about the leader
        server.elapse(TIMEOUT // 2)
        server.raft.sign_of_life(THREE, server.now)
    assert server.take(PreVote)


def test_proposal_survives_large_messages():
    server = Server(settings=SETTINGS)
    heartbeat = AppendEntries(
        id=1, term=1, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=()
    )
    server.receive(2, heartbeat)
    assert server.raft.forward(7, b"large", server.now)
    server.settle()
    assert server.take_one(Forward).data == b"large"
    for _ in range(10):
        server.elapse(SETTINGS.forward_timeout_us // 4)
        server.raft.sign_of_life(TWO, server.now)
    assert server.forward_outcomes == []
    for _ in range(4):
        server.elapse(SETTINGS.forward_timeout_us // 4)
        server.receive(2, heartbeat)
    assert server.forward_outcomes == [ForwardLost(7)]


def test_stopped_leader_is_elected_again():
    """Its follower was sending it a large proposal, and once took it for the leader for ever."""
    cluster = RaftCluster(3, settings=SETTINGS)
    cluster.elect(1)
    cluster.crash(3)
    leader, follower = cluster[1], cluster[2]
    leader.now += 2 * TIMEOUT
    leader.wake()
    assert not leader.raft.is_leader
    for _ in range(40):
        cluster.run(TIMEOUT // 10)
        follower.raft.sign_of_life(leader.me, follower.now)
    assert leader.raft.is_leader


def test_proposal_is_lost_with_its_term():
    """A leader that was deposed and elected again does not answer earlier proposals."""
    server = Server(settings=SETTINGS)
    first, second = (
        AppendEntries(
            id=term, term=term, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=()
        )
        for term in (1, 2)
    )
    server.receive(2, first)
    assert server.raft.forward(7, b"large", server.now)
    server.receive(2, second)
    assert server.forward_outcomes == [ForwardLost(7)]


def let_node_2_need_a_snapshot(leader):
    for request in leader.take(AppendEntries, to=3):
        answer(leader, 3, request)
    leader.propose()
    for request in with_entries(leader, 3):
        answer(leader, 3, request)
    leader.compact()
    leader.raft.link_changed(TWO, up=False, now=leader.now)
    leader.raft.link_changed(TWO, up=True, now=leader.now)
    leader.settle()
    assert leader.take(InstallSnapshot, to=2)


def test_carried_piece_is_not_repeated(leader):
    let_node_2_need_a_snapshot(leader)
    leader.raft.link_carries(TWO, is_carrying=True, now=leader.now)
    keep_in_touch(leader, 10 * TIMEOUT, 2, 3)
    assert leader.take(InstallSnapshot, to=2) == []
    leader.raft.link_carries(TWO, is_carrying=False, now=leader.now)
    leader.elapse(RETRY)
    assert leader.take(InstallSnapshot, to=2)


@pytest.mark.parametrize("needs_snapshot", [False, True])
def test_silent_follower_gets_only_heartbeats_until_it_answers(leader, needs_snapshot):
    """A follower that could not answer once got the same data for ever, and its clients waited."""

    def take_data():
        return leader.take(InstallSnapshot, to=2) + with_entries(leader, 2)

    if needs_snapshot:
        let_node_2_need_a_snapshot(leader)
    keep_in_touch(leader, TIMEOUT + RESENDING_US, 3)
    assert take_data()
    keep_in_touch(leader, 4 * TIMEOUT, 3)
    assert take_data() == []
    assert leader.raft.deadline() > leader.now

    leader.raft.link_changed(TWO, up=True, now=leader.now)
    leader.settle()
    heartbeat = leader.take_one(AppendEntries, to=2)
    refusal = AppendEntriesAnswer(
        heartbeat.id,
        heartbeat.term,
        success=False,
        match_index=0,
        conflict_index=2,
        conflict_term=0,
    )
    leader.receive(2, refusal)
    assert take_data()
