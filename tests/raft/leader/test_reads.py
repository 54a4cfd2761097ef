"""Rounds of confirmations for reads at a leader."""

from quorate.raft.configuration import NodeId
from quorate.raft.leader.reads import ReadRounds
from quorate.raft.records import LocalRead, RemoteRead


def test_without_reads_no_round_begins():
    rounds = ReadRounds()
    rounds.begin(read_index=5, first_id=10, ask_all_at=0)
    assert not rounds.is_under_way


def test_all_that_wait_share_a_round():
    rounds = ReadRounds()
    reads = [LocalRead(1), RemoteRead(NodeId(2), 7), LocalRead(2)]
    for read in reads:
        rounds.add(read)
    rounds.begin(read_index=5, first_id=10, ask_all_at=0)
    assert (rounds.is_under_way, rounds.read_index, rounds.first_id) == (True, 5, 10)
    assert rounds.take_confirmed(9) == []
    assert rounds.take_confirmed(10) == reads
    assert not rounds.is_under_way


def test_late_read_has_the_next_round():
    rounds = ReadRounds()
    rounds.add(LocalRead(1))
    rounds.begin(read_index=5, first_id=10, ask_all_at=0)
    rounds.add(LocalRead(2))
    rounds.begin(read_index=6, first_id=20, ask_all_at=0)
    assert (rounds.read_index, rounds.first_id) == (5, 10), "the round under way goes on"
    assert rounds.take_confirmed(30) == [LocalRead(1)]
    rounds.begin(read_index=6, first_id=31, ask_all_at=0)
    assert rounds.take_confirmed(30) == []
    assert rounds.take_confirmed(31) == [LocalRead(2)]


def test_abandon_returns_all_reads():
    rounds = ReadRounds()
    rounds.add(LocalRead(1))
    rounds.begin(read_index=5, first_id=10, ask_all_at=0)
    rounds.add(LocalRead(2))
    assert rounds.abandon() == [LocalRead(1), LocalRead(2)]


def test_newest_request_of_each_follower():
    """1. A leader cannot commit anything, because its followers' disks stall. 2. Its followers ask
    for a read index, time out, and ask again, four times a second. 3. The old requests once stayed
    in memory.
    """
    rounds = ReadRounds()
    rounds.add(LocalRead(1))
    for request_id in range(100, 200):
        rounds.add(RemoteRead(NodeId(2), request_id))
        rounds.add(RemoteRead(NodeId(3), request_id))
    assert rounds.abandon() == [
        LocalRead(1),
        RemoteRead(NodeId(2), 199),
        RemoteRead(NodeId(3), 199),
    ]
