"""Cluster time on a leader that was stopped, and then reads the messages that have queued up."""

import pytest
from tests.raft.cluster import Server, durable_state

from quorate.raft.clock import CONSTANT_FOR_US
from quorate.raft.entry import Entry, EntryKind, encode_date
from quorate.raft.messages import (
    AppendEntries,
    ReadIndex,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
)
from quorate.raft.settings import Settings

STOPPED_AT_MS = 7_000
RESUMED_AT_MS = 9_000
UNIX_MS = 1_700_000_000_000


def stopped_leader(*, clock_jump_us=0):
    """Returns the leader of term 2 at `RESUMED_AT_MS`, before it has noticed its pause."""
    server = Server(durable=durable_state(log=(1,), time_ms=STOPPED_AT_MS), settings=Settings())
    server.win_election()
    server.now += (RESUMED_AT_MS - STOPPED_AT_MS) * 1000 + clock_jump_us
    return server


def hear_successor(server, *times_ms):
    """Delivers messages that the leader of term 3 has sent at these cluster times."""
    first = Entry(index=3, term=3, time_ms=8_500, kind=EntryKind.NO_OP, data=b"")
    for time_ms in times_ms:
        request = AppendEntries(
            id=time_ms,
            term=3,
            prev_log_index=2,
            prev_log_term=2,
            leader_commit=0,
            entries=(first,),
            time_ms=time_ms,
        )
        server.receive(2, request)


def time_in_vote(server):
    server.receive(2, RequestVote(1, term=4, last_log_index=3, last_log_term=3))
    return server.take_one(RequestVoteAnswer).time_ms


def test_vote_has_no_time_from_queued_messages():
    """The successor has failed too, so even its last message is old.

    The stopped leader took that time for the present one. All other servers restarted, and the next
    leader got the time with a vote: the date stayed behind by the age of the message.
    """
    server = stopped_leader()
    hear_successor(server, *range(8_500, 8_900, 50))
    assert time_in_vote(server) == 0


def test_own_election_after_queued_messages_records_the_date():
    server = stopped_leader()
    hear_successor(server, 8_850)
    server.raft.set_date(UNIX_MS + server.now // 1000, server.now)
    server.win_election()
    first = server.raft.entry_at(server.raft.last_index)
    assert first.data == encode_date(UNIX_MS + server.now // 1000)


def test_prompt_message_gives_the_time_again():
    server = stopped_leader()
    hear_successor(server, 8_500, 8_999)
    assert time_in_vote(server) == 8_999


def test_clock_that_has_jumped_does_not_move_the_time_ahead():
    server = stopped_leader(clock_jump_us=3_000_000)
    hear_successor(server, RESUMED_AT_MS)
    assert server.raft.time_ms(server.now) <= RESUMED_AT_MS


def test_steady_messages_give_the_time_after_a_jump():
    server = stopped_leader(clock_jump_us=3_000_000)
    last_ms = RESUMED_AT_MS + CONSTANT_FOR_US // 1000
    for time_ms in range(RESUMED_AT_MS, last_ms, 50):
        hear_successor(server, time_ms)
        server.now += 50_000
    hear_successor(server, last_ms)
    assert time_in_vote(server) == last_ms


def test_answer_to_a_read_gives_the_time_after_a_jump():
    """The server has asked after its pause, so the answer has not been waiting in the queue."""
    server = stopped_leader(clock_jump_us=3_000_000)
    hear_successor(server, 8_500)
    server.read(1)
    question = server.take_one(ReadIndex)
    server.receive(2, ReadIndexAnswer(question.id, 3, 2, RESUMED_AT_MS))
    assert time_in_vote(server) == RESUMED_AT_MS


@pytest.mark.parametrize(("last_log_term", "time_ms"), [(1, 9_000), (2, 0), (3, 9_000)])
def test_vote_has_no_time_for_a_log_of_a_leader_that_was_never_heard(last_log_term, time_ms):
    """The leader of term 2 was elected by restarted servers, so its cluster time had paused.

    That of term 3 still knew the time of term 1. A voter that heard only these two gave their time
    to a candidate with the entries of term 2. Cluster time jumped by the pause, and a lease that
    one of those entries had granted ended early.
    """
    server = Server(durable=durable_state(log=(1,)), settings=Settings())
    for leader, term in ((2, 1), (3, 3)):
        server.receive(leader, AppendEntries(1, term, 1, 1, 0, (), time_ms=9_000))
    server.receive(3, RequestVote(2, term=4, last_log_index=2, last_log_term=last_log_term))
    assert server.take_one(RequestVoteAnswer).time_ms == time_ms
