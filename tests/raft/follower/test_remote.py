"""A follower's requests to its leader: which answer settles which read, and what times out."""

import pytest
from tests.raft.cluster import durable_state

from quorate.raft.configuration import NodeId
from quorate.raft.follower.remote import MAX_FORWARD_BACKOFF, RemoteCalls
from quorate.raft.messages import Forward, ForwardAnswer, ReadIndex, ReadIndexAnswer
from quorate.raft.outbox import Outbox
from quorate.raft.persistence import Persistence
from quorate.raft.ready import ForwardAnswered, ForwardLost, ForwardRefused, ReadyRead
from quorate.raft.settings import Settings

LEADER, OTHER = NodeId(2), NodeId(3)
SETTINGS = Settings(append_timeout_us=100, forward_timeout_us=1000)


class Desk:
    """Remote calls with what they sent."""

    def __init__(self, durable):
        self._outbox = Outbox(Persistence(durable, Settings()), Settings(), 1)
        self.calls = RemoteCalls(self._outbox, SETTINGS)

    def sent(self):
        """Returns the receiver and the id of each message."""
        return [(envelope.to, envelope.message.id) for envelope in self._outbox.take()]

    def messages(self):
        return [envelope.message for envelope in self._outbox.take()]


@pytest.fixture
def desk():
    return Desk(durable_state())


def test_nothing_without_reads(desk):
    desk.calls.send_reads(LEADER, 1, 0)
    assert desk.sent() == []
    assert desk.calls.deadline() is None


def test_answer_settles_its_reads(desk):
    desk.calls.add_read(1)
    desk.calls.add_read(2)
    desk.calls.send_reads(LEADER, 4, 0)
    assert desk.messages() == [ReadIndex(1, 4)]
    desk.calls.add_read(3)
    desk.calls.send_reads(LEADER, 4, 0)
    assert desk.sent() == []
    assert desk.calls.read_answered(ReadIndexAnswer(1, 4, 9)) == [ReadyRead(1, 9), ReadyRead(2, 9)]
    desk.calls.send_reads(LEADER, 4, 0)
    assert desk.sent() == [(LEADER, 2)]
    assert desk.calls.read_answered(ReadIndexAnswer(1, 4, 9)) == []
    assert desk.calls.read_answered(ReadIndexAnswer(2, 4, 11)) == [ReadyRead(3, 11)]


def test_late_answer_settles_only_the_reads_of_the_first_attempt(desk):
    """No read ever finished if the leader's answers took longer than the timeout."""
    desk.calls.add_read(1)
    desk.calls.send_reads(LEADER, 1, 0)
    assert desk.calls.deadline() == 100
    desk.calls.add_read(2)
    desk.calls.send_reads(LEADER, 1, 99)
    assert desk.sent() == [(LEADER, 1)]
    desk.calls.send_reads(LEADER, 1, 100)
    assert desk.sent() == [(LEADER, 1)]
    assert desk.calls.deadline() == 200
    assert desk.calls.read_answered(ReadIndexAnswer(1, 1, 9)) == [ReadyRead(1, 9)]
    desk.calls.send_reads(LEADER, 1, 150)
    assert desk.sent() == [(LEADER, 2)]
    assert desk.calls.read_answered(ReadIndexAnswer(1, 1, 9)) == []


def test_new_leader_is_asked_at_once(desk):
    desk.calls.add_read(1)
    desk.calls.send_reads(LEADER, 1, 0)
    desk.calls.send_reads(OTHER, 2, 1)
    assert desk.sent() == [(LEADER, 1), (OTHER, 2)]


def test_empty_answer_waits_for_timeout(desk):
    desk.calls.add_read(1)
    desk.calls.send_reads(LEADER, 1, 0)
    assert desk.calls.read_answered(ReadIndexAnswer(1, 1, None)) == []
    desk.calls.send_reads(LEADER, 1, 50)
    assert desk.sent() == [(LEADER, 1)]
    desk.calls.send_reads(LEADER, 1, 100)
    assert desk.sent() == [(LEADER, 1)]


def test_new_leader_takes_own_reads(desk):
    desk.calls.add_read(1)
    desk.calls.send_reads(LEADER, 1, 0)
    desk.calls.add_read(2)
    assert desk.calls.take_reads() == [1, 2]
    assert desk.calls.deadline() is None
    assert desk.calls.read_answered(ReadIndexAnswer(1, 1, 9)) == []


def test_one_outcome_per_proposal(desk):
    for ticket in (71, 72, 73, 74):
        desk.calls.forward(ticket, LEADER, 1, b"%d" % ticket, now=ticket)
    assert desk.messages()[0] == Forward(1, 1, b"71")
    assert desk.calls.forward_answered(ForwardAnswer(2, 1, b"ok"), 80) == [
        ForwardAnswered(72, b"ok")
    ]
    assert desk.calls.forward_answered(ForwardAnswer(2, 1, b"ok"), 80) == []
    assert desk.calls.forward_answered(ForwardAnswer(3, 1, None), 80) == [ForwardRefused(73)]
    assert desk.calls.deadline() == 1071
    assert desk.calls.expire_forwards(LEADER, 1, 1070) == []
    assert desk.calls.expire_forwards(LEADER, 1, 1071) == [ForwardLost(71)]
    assert desk.calls.forward_answered(ForwardAnswer(1, 1, b"late"), 1072) == []
    assert desk.calls.lose_forwards() == [ForwardLost(74)]
    assert desk.calls.lose_forwards() == []
    assert desk.calls.deadline() is None


@pytest.mark.parametrize(("leader", "term"), [(OTHER, 2), (None, 1), (LEADER, 2)])
def test_proposals_are_lost_with_leader(leader, term, desk):
    desk.calls.forward(71, LEADER, 1, b"", now=0)
    desk.calls.forward(72, LEADER, 1, b"", now=0)
    assert desk.calls.expire_forwards(leader, term, 1) == [ForwardLost(71), ForwardLost(72)]


def test_deadline_is_the_earliest(desk):
    desk.calls.forward(71, LEADER, 1, b"", now=0)
    desk.calls.add_read(1)
    desk.calls.send_reads(LEADER, 1, 950)
    assert desk.calls.deadline() == 1000
    assert desk.calls.lose_forwards() == [ForwardLost(71)]
    assert desk.calls.deadline() == 1050


def time_out(desk, now, term=1):
    """Forwards a proposal that gets no answer; returns how long it takes to count as lost."""
    desk.calls.forward(71, LEADER, term, b"", now)
    deadline = desk.calls.deadline()
    assert desk.calls.expire_forwards(LEADER, term, deadline - 1) == []
    assert desk.calls.expire_forwards(LEADER, term, deadline) == [ForwardLost(71)]
    return deadline - now


def answer_late(desk, now):
    """Lets a proposal time out, and its answer arrive twice; returns how long the timeout was."""
    wait = time_out(desk, now)
    answer = ForwardAnswer(desk.messages()[-1].id, 1, b"late")
    for _ in range(2):
        assert desk.calls.forward_answered(answer, now + wait) == []
    return wait


def test_lost_messages_do_not_lengthen_the_timeout(desk):
    assert [time_out(desk, 100_000 * number) for number in range(5)] == [1000] * 5


def test_timeout_doubles_up_to_a_limit(desk):
    waits = [answer_late(desk, 100_000 * number) for number in range(1, 11)]
    assert waits == [1000 * min(2**number, MAX_FORWARD_BACKOFF) for number in range(10)]


@pytest.mark.parametrize(("answered_after", "timeout"), [(10, 1000), (1500, 3000)])
def test_timeout_follows_answers(desk, answered_after, timeout):
    time_out(desk, 0)
    answer_late(desk, 1000)
    desk.calls.forward(72, LEADER, 1, b"", now=2000)
    assert desk.calls.forward_answered(ForwardAnswer(3, 1, b"ok"), 2000 + answered_after)
    assert time_out(desk, 100_000) == timeout


@pytest.mark.parametrize(("size", "lost_at"), [(0, 16_000), (1000, 80_000)])
def test_a_busy_leader_does_not_postpone_a_proposal_for_ever(desk, size, lost_at):
    desk.calls.forward(71, LEADER, 1, bytes(size), now=0)
    for now in range(0, lost_at, 500):
        desk.calls.postpone_forwards(now)
        assert desk.calls.expire_forwards(LEADER, 1, now) == []
    assert desk.calls.deadline() == lost_at
    assert desk.calls.expire_forwards(LEADER, 1, lost_at) == [ForwardLost(71)]


@pytest.mark.parametrize(("term", "waits"), [(1, 16_000 + 2 * 500_000), (2, 16_000)])
def test_a_late_answer_lets_a_busy_leader_postpone_for_longer(desk, term, waits):
    time_out(desk, 0)
    assert desk.calls.forward_answered(ForwardAnswer(1, 1, b"late"), now=500_000) == []
    desk.calls.forward(72, LEADER, term, b"", now=600_000)
    desk.calls.postpone_forwards(10_000_000)
    assert desk.calls.deadline() == 600_000 + waits


def test_new_term_begins_with_shortest_timeout(desk):
    answer_late(desk, 0)
    assert time_out(desk, 100_000, term=2) == 1000
