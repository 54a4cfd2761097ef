"""Impossible messages of a broken member are ignored.

Raft trusts its members (docs/internals/raft.md), but an answer counts only if it fits a request.
The fuzz tests of whole nodes (`tests/fuzz`) found each of these cases.
"""

import pytest
from tests.raft.cluster import Server

from quorate.raft.messages import AppendEntries, AppendEntriesAnswer, TimeoutNow
from quorate.raft.ready import ReadyRead
from quorate.raft.settings import Settings

HEARTBEAT = Settings().heartbeat_interval_us


@pytest.fixture
def leader():
    """The leader of three servers with equal logs."""
    server = Server(settings=Settings())
    server.win_election()
    answer_all(server)
    return server


def answer(request_id, match_index):
    return AppendEntriesAnswer(
        request_id, 1, success=True, match_index=match_index, conflict_index=0, conflict_term=0
    )


def answer_all(server):
    for peer in (2, 3):
        for request in server.take(AppendEntries, to=peer):
            match_index = request.prev_log_index + len(request.entries)
            server.receive(peer, answer(request.id, match_index))


def test_exaggerated_match_is_ignored(leader):
    # The next heartbeat would have begun after the end of the log. An assertion ended the leader.
    leader.propose()
    (request,) = leader.take(AppendEntries, to=2)
    leader.receive(2, answer(request.id, leader.raft.last_index + 5))
    leader.elapse(2 * HEARTBEAT)
    assert leader.raft.is_leader
    assert leader.raft.commit_index == 1
    leader.receive(2, answer(request.id, leader.raft.last_index))
    assert leader.raft.commit_index == 2


def test_answer_without_request_is_ignored(leader):
    # It would have confirmed all later reads, even if another server had become leader.
    for peer in (2, 3):
        leader.receive(peer, answer(2**62, 1))
    leader.take(AppendEntries)
    leader.read(5)
    assert leader.reads == []
    answer_all(leader)
    assert leader.reads == [ReadyRead(5, 1)]


def test_only_leader_sends_timeout_now(leader):
    # The leader would have started an election, and lost all waiting reads.
    leader.read(5)
    leader.receive(2, TimeoutNow(1, 1))
    assert leader.raft.is_leader
    answer_all(leader)
    assert leader.reads == [ReadyRead(5, 1)]
