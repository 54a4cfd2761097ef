"""Snapshots: the rules of Raft §7 and Figure 13, sentence by sentence, and those of this core.

Here a snapshot has twenty bytes and a piece eight, so it takes three pieces.
"""

import itertools
import tracemalloc

import msgspec
import pytest
from tests.raft.cluster import RaftCluster, Server, durable_state
from tests.support.configurations import configuration_of

from quorate.raft.configuration import NodeId
from quorate.raft.entry import ENTRY_HEADER_BYTES, Entry, EntryKind
from quorate.raft.leader.leader import STANDSTILL_TIMEOUTS
from quorate.raft.leader.snapshot_transfer import MAX_BACKOFF
from quorate.raft.log import MAX_FREED_ENTRIES
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    Forward,
    InstallSnapshot,
    InstallSnapshotAnswer,
    PreVote,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
)
from quorate.raft.ready import ForwardLost, ReadyRead
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata

PRODUCTION = Settings(max_chunk_bytes=8)
PLAIN = Settings(pre_vote=False, check_quorum=False, no_op=False, max_chunk_bytes=8)
TIMEOUT = PRODUCTION.election_timeout_us
HEARTBEAT = PRODUCTION.heartbeat_interval_us
RETRY = PRODUCTION.append_timeout_us
MEMBERS = configuration_of([1, 2, 3])
DATA = b"twenty bytes of data"


def metadata(index, term=1):
    return SnapshotMetadata(index, term, 0, MEMBERS)


def piece(
    number,
    *,
    of=(10, 1),
    term=1,
    request_id=None,
    data=DATA,
):
    """One of the three pieces of a leader's snapshot of this (index, term)."""
    offset = 8 * number
    return InstallSnapshot(
        id=100 + number if request_id is None else request_id,
        term=term,
        snapshot=metadata(*of),
        size=len(data),
        offset=offset,
        data=data[offset : offset + 8],
    )


def append_entries(*, term, after, terms=(), commit=0):
    """A request with entries of these terms, to go after the entry of this (index, term)."""
    previous, previous_term = after
    entries = tuple(
        Entry(previous + position, entry_term, 0, EntryKind.DATA, b"from the leader")
        for position, entry_term in enumerate(terms, start=1)
    )
    return AppendEntries(7, term, previous, previous_term, commit, entries)


def matched(request):
    """The answer of a follower that has accepted all entries of a request."""
    match_index = request.prev_log_index + len(request.entries)
    return AppendEntriesAnswer(
        request.id,
        request.term,
        success=True,
        match_index=match_index,
        conflict_index=0,
        conflict_term=0,
        applied_index=min(match_index, request.leader_commit),
    )


def written(request):
    """The answer of a follower that has written a piece."""
    return InstallSnapshotAnswer(request.id, request.term, request.offset + len(request.data))


def send(server, *requests):
    """Sends these pieces to a follower; returns the offsets in its answers."""
    for request in requests:
        server.receive(2, request)
    return [answer.next_offset for answer in server.take(InstallSnapshotAnswer)]


def answer_entries(leader, peer):
    """Lets this follower accept all requests of the leader, and those that follow."""
    while requests := leader.take(AppendEntries, to=peer):
        for request in requests:
            leader.receive(peer, matched(request))


def leader_with_snapshot(
    *,
    settings=PLAIN,
    snapshot=10,
):
    """A leader of term 2 whose log begins after a snapshot, before any follower has answered."""
    state = durable_state(snapshot=(snapshot, 1), log=(1, 1))
    leader = Server(durable=state, settings=settings)
    leader.win_election()
    return leader


def lag(leader, peer, last_index=3):
    """Lets a follower answer that its log ends early."""
    probe = leader.take(AppendEntries, to=peer)[0]
    term = leader.raft.current_term
    answer = AppendEntriesAnswer(
        probe.id,
        term,
        success=False,
        match_index=0,
        conflict_index=last_index + 1,
        conflict_term=0,
    )
    leader.receive(peer, answer)


# ---------------------------------------------------------------------- §7: compaction


def test_covered_log_is_dropped():
    """§7: "the entire current system state is written to a snapshot on stable storage, then the
    entire log up to that point is discarded."
    """
    server = Server(durable=durable_state(log=(1, 1, 1, 2)))
    server.receive(2, append_entries(term=2, after=(4, 2), commit=3))
    server.compact()
    assert server.raft.snapshot == server.disk.state.snapshot == metadata(3)
    assert server.raft.log_start == server.disk.log_start == LogStart(3, 1)
    assert server.terms == [2]
    assert [entry.index for entry in server.disk.entries] == [4]


def test_snapshot_covers_applied_entries():
    """§7: "Each server takes snapshots independently, covering just the committed entries in its
    log."
    """
    server = Server(durable=durable_state(log=(1, 1, 1, 2)))
    server.receive(2, append_entries(term=2, after=(4, 2), commit=2))
    with pytest.raises(AssertionError):
        server.raft.snapshot_metadata(3)
    with pytest.raises(AssertionError):
        server.raft.compact(metadata(3), 20, server.now)


def test_snapshot_metadata():
    """§7: "the last included index is the index of the last entry in the log that the snapshot
    replaces (the last entry the state machine had applied), and the last included term is the
    term of this entry." And: "the snapshot also includes the latest configuration in the log as
    of last included index." Cluster time is ours.
    """
    server = Server(durable=durable_state(log=(1, 1, 2), time_ms=700))
    server.receive(2, append_entries(term=2, after=(3, 2), commit=3))
    assert server.raft.snapshot_metadata(2) == SnapshotMetadata(2, 1, 700, MEMBERS)
    assert server.raft.snapshot_metadata(3) == SnapshotMetadata(3, 2, 700, MEMBERS)


def test_first_entry_after_snapshot():
    """§7: "These are preserved to support the AppendEntries consistency check for the first log
    entry following the snapshot, since that entry needs a previous log index and term."
    """
    server = Server(durable=durable_state(log=(1, 2)))
    server.receive(2, append_entries(term=2, after=(2, 2), commit=2))
    server.compact()
    server.take(AppendEntriesAnswer)
    server.receive(2, append_entries(term=3, after=(2, 2), terms=(3,)))
    assert server.take_one(AppendEntriesAnswer).match_index == 3


def test_dropped_entries_are_freed():
    server = Server(durable=None, settings=PLAIN)
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        entries = tuple(
            Entry(index, 1, 0, EntryKind.DATA, bytes(100_000)) for index in range(1, 101)
        )
        server.receive(2, AppendEntries(1, 1, 0, 0, 100, entries))
        del entries
        server.committed = server.committed[-1:]
        server.disk.entries = server.disk.entries[-1:]
        server.disk.log_start = LogStart(99, 1)
        full, _ = tracemalloc.get_traced_memory()
        server.compact()
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert full - before > 9_000_000
    assert after - before < 1_000_000


@pytest.mark.long
def test_long_log_is_freed_in_portions():
    """Freeing a hundred thousand entries at once would delay clients."""
    count = 3 * MAX_FREED_ENTRIES
    server = Server(settings=Settings(max_committed_bytes=1 << 30))
    tracemalloc.start()
    try:
        entries = tuple(
            Entry(index, 1, 0, EntryKind.DATA, bytes(1000)) for index in range(1, count + 1)
        )
        server.receive(2, AppendEntries(1, 1, 0, 0, count, entries))
        del entries
        server.committed = server.committed[-1:]
        server.disk.entries = ()
        server.disk.log_start = LogStart(count, 1)
        stored = server.store_snapshot()
        held = [tracemalloc.get_traced_memory()[0]]
        server.raft.compact(stored.metadata, len(stored.data), server.now)
        held.append(tracemalloc.get_traced_memory()[0])
        for _ in range(2):
            server.raft.take_ready(server.now)
            held.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
    portion = MAX_FREED_ENTRIES * 1000
    assert [(before - after) // portion for before, after in itertools.pairwise(held)] == [1, 1, 1]
    assert held[-1] < portion


def test_trailing_bytes():
    """A follower that is a little behind needs no snapshot."""
    size = ENTRY_HEADER_BYTES + len(b"1 of term 1")
    settings = msgspec.structs.replace(PLAIN, trailing_bytes=2 * size + 1)
    server = Server(durable=durable_state(log=(1, 1, 1, 1, 1)), settings=settings)
    server.receive(2, append_entries(term=1, after=(5, 1), commit=4))
    server.compact()
    assert server.raft.snapshot.index == 4
    assert server.raft.log_start == server.disk.log_start == LogStart(2, 1)
    assert server.terms == [1, 1, 1]


def test_older_snapshot_changes_nothing():
    server = Server(durable=durable_state(log=(1, 1, 1)))
    server.receive(2, append_entries(term=1, after=(3, 1), commit=3))
    older = server.raft.snapshot_metadata(2)
    newer = server.compact()
    server.raft.compact(older, 99, server.now)
    server.raft.compact(newer, 99, server.now)
    server.settle()
    assert server.raft.snapshot == newer
    assert server.raft.log_start == LogStart(3, 1)


def test_snapshot_makes_entries_durable():
    """1. Two followers make entries durable while the leader's own disk is slow. 2. The leader
    applies them and takes a snapshot. 3. The snapshot is durable before the entries, and replaces
    them.
    """
    leader = Server(settings=PLAIN, slow_disk=True)
    leader.win_election()
    for _ in range(3):
        leader.propose()
    for peer in (2, 3):
        while requests := leader.take(AppendEntries, to=peer):
            for request in requests:
                leader.receive(peer, matched(request))
    assert leader.raft.commit_index == 3
    assert leader.raft.durable_index == 0
    leader.compact()
    assert leader.raft.durable_index == 3
    leader.disk.crash(keep_write=False)
    assert (leader.disk.state.snapshot.index, leader.disk.state.entries) == (3, ())


def test_snapshot_releases_answers():
    follower = Server(settings=PLAIN, slow_disk=True)
    follower.receive(2, append_entries(term=1, after=(0, 0)))
    follower.complete_writes()
    follower.receive(2, append_entries(term=1, after=(0, 0), terms=(1, 1), commit=2))
    follower.take(AppendEntriesAnswer)
    follower.compact()
    assert follower.take_one(AppendEntriesAnswer).match_index == 2


# ---------------------------------------------------------------------- §7: the leader sends


def test_lagging_follower_gets_snapshot():
    """§7: "the leader must occasionally send snapshots to followers that lag behind. This happens
    when the leader has already discarded the next log entry that it needs to send to a
    follower." Figure 13: "Leaders always send chunks in order."
    """
    leader = leader_with_snapshot()
    lag(leader, 2)
    pieces = []
    while requests := leader.take(InstallSnapshot, to=2):
        (request,) = requests
        pieces.append(request)
        leader.receive(2, written(request))
    assert [request.offset for request in pieces] == [0, 8, 16]
    assert b"".join(request.data for request in pieces) == b"the state as of 0010"
    assert {request.snapshot for request in pieces} == {leader.raft.snapshot}
    assert {(request.term, request.size) for request in pieces} == {(2, 20)}
    entries = leader.take_one(AppendEntries, to=2)
    assert (entries.prev_log_index, len(entries.entries)) == (10, 2)
    leader.receive(2, matched(entries))
    assert leader.raft.commit_index == 10, "entries of an old term; but they were counted"
    leader.propose()
    leader.receive(2, matched(leader.take_one(AppendEntries, to=2)))
    assert leader.raft.commit_index == 13


def test_trailing_entries_are_enough():
    state = durable_state(snapshot=(10, 1), start=(7, 1), log=(1,) * 5)
    trailing_bytes = 3 * (ENTRY_HEADER_BYTES + len(b"10 of term 1"))
    settings = msgspec.structs.replace(PLAIN, trailing_bytes=trailing_bytes)
    leader = Server(durable=state, settings=settings)
    leader.win_election()
    lag(leader, 2, last_index=7)
    lag(leader, 3, last_index=6)
    assert leader.take(InstallSnapshot, to=2) == []
    assert leader.take_one(AppendEntries, to=2).prev_log_index == 7
    assert leader.take_one(InstallSnapshot, to=3).offset == 0


def test_one_piece_at_a_time():
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    again = second = leader.take_one(InstallSnapshot, to=2)
    for patience in (1, 2, MAX_BACKOFF, MAX_BACKOFF):
        leader.elapse(patience * RETRY - 1)
        assert leader.take(InstallSnapshot, to=2) == []
        leader.elapse(1)
        again = leader.take_one(InstallSnapshot, to=2)
        assert again.id > second.id
        assert (again.offset, again.data) == (second.offset, second.data)
    leader.receive(2, written(again))
    assert leader.take_one(InstallSnapshot, to=2).offset == 16
    leader.elapse(MAX_BACKOFF * RETRY)
    assert leader.take_one(InstallSnapshot, to=2).offset == 16


def test_new_link_repeats_the_piece():
    """The transfer continues where it was, not from the beginning."""
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    leader.take(InstallSnapshot, to=2)
    leader.raft.link_changed(NodeId(2), up=True, now=leader.now)
    leader.settle()
    assert leader.take_one(InstallSnapshot, to=2).offset == 8


def test_late_answer_to_piece_counts():
    leader = leader_with_snapshot()
    lag(leader, 2)
    first = leader.take_one(InstallSnapshot, to=2)
    leader.elapse(RETRY)
    again = leader.take_one(InstallSnapshot, to=2)
    leader.receive(2, written(first))
    assert leader.take_one(InstallSnapshot, to=2).offset == 8
    leader.receive(2, written(again))
    leader.receive(2, written(first))
    assert leader.take(InstallSnapshot, to=2) == [], "a repeated answer sends nothing"


def test_forgetful_follower_is_not_flooded():
    """It lost its pieces: it restarted, the snapshot was damaged, or its disk is full."""
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    second = leader.take_one(InstallSnapshot, to=2)
    leader.receive(2, InstallSnapshotAnswer(second.id, 2, 0))
    assert leader.take(InstallSnapshot, to=2) == []
    leader.elapse(RETRY)
    assert leader.take_one(InstallSnapshot, to=2).offset == 0


def test_heartbeats_beside_a_transfer():
    """Reads continue too: the answer to a piece confirms a round like any other answer."""
    leader = leader_with_snapshot(settings=PRODUCTION)
    lag(leader, 2)
    leader.take(AppendEntries, to=2)
    for _ in range(9):
        leader.propose()
        answer_entries(leader, 3)
        assert leader.raft.commit_index == leader.raft.last_index
        leader.elapse(HEARTBEAT)
        assert len(leader.take(AppendEntries, to=2)) == 1
    leader.receive(2, written(leader.take(InstallSnapshot, to=2)[-1]))
    leader.read(5)
    request = leader.take_one(InstallSnapshot, to=2)
    assert leader.reads == [], "that piece was sent before"
    leader.receive(2, written(request))
    assert leader.reads == []
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    assert leader.reads == [ReadyRead(5, leader.raft.commit_index)]


def test_pieces_keep_the_leader():
    """Dissertation §6.2. One follower is dead, and the other receives a snapshot."""
    leader = leader_with_snapshot(settings=PRODUCTION)
    lag(leader, 2)
    for _ in range(3):
        leader.elapse(TIMEOUT - HEARTBEAT)
        leader.receive(2, written(leader.take(InstallSnapshot, to=2)[-1]))
    leader.elapse(TIMEOUT - 1)
    assert leader.raft.is_leader
    leader.elapse(1)
    assert not leader.raft.is_leader


def test_transfers_to_several_followers():
    leader = leader_with_snapshot()
    lag(leader, 2)
    lag(leader, 3)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    assert leader.take_one(InstallSnapshot, to=2).offset == 8
    assert leader.take_one(InstallSnapshot, to=3).offset == 0


def test_transfer_keeps_its_snapshot():
    """The disk keeps the newest snapshot and the one before. Otherwise a leader that takes
    snapshots often would never finish a transfer.
    """
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))

    def take_a_snapshot():
        leader.propose()
        answer_entries(leader, 3)
        return leader.compact().index

    assert take_a_snapshot() == 13
    leader.take(InstallSnapshot, to=2)
    leader.elapse(RETRY)
    request = leader.take_one(InstallSnapshot, to=2)
    assert (request.snapshot.index, request.offset) == (10, 8)
    assert take_a_snapshot() == 14
    leader.elapse(2 * RETRY)
    request = leader.take_one(InstallSnapshot, to=2)
    assert (request.snapshot.index, request.offset) == (14, 0)
    leader.take(AppendEntries, to=2)
    leader.receive(2, InstallSnapshotAnswer(request.id, request.term, request.size))
    leader.propose()
    assert leader.take_one(AppendEntries, to=2).prev_log_index == 14


def test_follower_needs_newer_snapshot():
    """The story: 1. The last piece is under way. 2. The leader takes a new snapshot. 3. The
    follower has the old one, but the leader's log lacks the entries after it. 4. The leader
    continued from the end of the old snapshot, with an empty piece.
    """
    leader = leader_with_snapshot()
    lag(leader, 2)
    for _ in range(2):
        leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    leader.propose()
    answer_entries(leader, 3)
    assert leader.compact().index == 13
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    request = leader.take_one(InstallSnapshot, to=2)
    assert (request.snapshot.index, request.offset) == (13, 0)


def test_unneeded_transfer_ends():
    """A late answer of this term shows that the follower has the entries."""
    leader = leader_with_snapshot()
    probe = leader.take_one(AppendEntries, to=2)
    leader.receive(2, AppendEntriesAnswer(probe.id, 2, False, 0, 4, 0))
    assert leader.take_one(InstallSnapshot, to=2).offset == 0
    leader.receive(2, matched(probe))
    leader.elapse(RETRY)
    assert leader.take(InstallSnapshot, to=2) == []


def refuse(leader, peer):
    """Lets this follower receive all pieces, and discard the complete snapshot."""
    for _ in range(2):
        leader.receive(peer, written(leader.take_one(InstallSnapshot, to=peer)))
    last = leader.take_one(InstallSnapshot, to=peer)
    leader.receive(peer, InstallSnapshotAnswer(last.id, last.term, 0))


def test_discarded_snapshot_is_checked():
    leader = leader_with_snapshot()
    lag(leader, 2)
    refuse(leader, 2)
    leader.now += RETRY
    (chunk,) = leader.step()[1].chunks
    assert (chunk.request.offset, chunk.is_doubted) == (0, True)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    leader.take(InstallSnapshot, to=2)
    leader.now += MAX_BACKOFF * RETRY
    (chunk,) = leader.step()[1].chunks
    assert (chunk.request.offset, chunk.is_doubted) == (8, False)


def test_only_damaged_one_is_replaced_by_equal():
    leader = leader_with_snapshot()
    lag(leader, 2)
    size = leader.take_one(InstallSnapshot, to=2).size
    last_index, snapshot, another = leader.raft.last_index, leader.raft.snapshot, b"another file"
    assert leader.raft.snapshot_metadata(snapshot.index) == snapshot
    leader.raft.compact(snapshot, len(another), leader.now)
    assert leader.raft.snapshot_size == size != len(another)
    leader.raft.snapshot_damaged(snapshot.index, leader.now)
    leader.disk.replace_contents(another)
    leader.raft.compact(snapshot, len(another), leader.now)
    leader.step()
    request = leader.take_one(InstallSnapshot, to=2)
    assert (request.snapshot, request.size, request.offset) == (snapshot, len(another), 0)
    assert leader.raft.last_index == last_index, "it took no entry"


def test_damaged_snapshot_is_not_sent():
    state = durable_state(snapshot=(10, 1))
    leader = Server(durable=state, settings=PLAIN)
    leader.win_election()
    leader.propose()
    answer_entries(leader, 3)
    leader.compact()
    lag(leader, 2)
    leader.take(InstallSnapshot)
    leader.raft.snapshot_damaged(11, leader.now)
    assert leader.raft.snapshot_is_damaged
    leader.elapse(RETRY)
    assert leader.take(InstallSnapshot) == []
    assert leader.raft.sending == {}
    leader.propose()
    answer_entries(leader, 3)
    leader.compact()
    assert not leader.raft.snapshot_is_damaged
    assert leader.take_one(InstallSnapshot, to=2).snapshot.index == 12


# ---------------------------------------------------------------------- bringing a follower up


def test_lagging_follower_is_brought_up():
    """Dissertation §4.2.1: "The replication of entries to the new server is split into rounds. Each
    round replicates all the log entries present in the leader's log at the start of the round."
    """
    settings = msgspec.structs.replace(PLAIN, max_append_bytes=1, trailing_bytes=100)
    leader = leader_with_snapshot(settings=settings)
    answer_entries(leader, 3)
    assert not leader.raft.brings_up_a_follower
    lag(leader, 2)
    assert leader.raft.brings_up_a_follower
    for _ in range(10):
        leader.propose()
        answer_entries(leader, 3)
    for _ in range(3):
        leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    assert leader.raft.commit_index == 22
    for _ in range(5):  # while the first round lasts, more is written
        leader.propose()
        answer_entries(leader, 3)
    matches = []
    requests = leader.take(AppendEntries, to=2)
    while leader.raft.brings_up_a_follower:
        answer = matched(requests.pop(0))
        matches.append(answer.match_index)
        leader.receive(2, answer)
        requests += leader.take(AppendEntries, to=2)
    # The first round ends with 22. Five entries are left then, so there is a second one.
    assert matches == list(range(11, 28))


def test_probed_follower_is_brought_up():
    """It needs no snapshot. A new one would drop the entries that it needs."""
    state = durable_state(log=(1,) * 10)
    settings = msgspec.structs.replace(PLAIN, trailing_bytes=100)
    leader = Server(durable=state, settings=settings)
    leader.win_election()
    leader.propose()
    answer_entries(leader, 3)
    assert leader.raft.commit_index == 11
    lag(leader, 2, last_index=4)
    assert not leader.raft.brings_up_a_follower
    probe = leader.take(AppendEntries, to=2)[0]
    leader.receive(2, matched(msgspec.structs.replace(probe, entries=probe.entries[:1])))
    assert leader.raft.brings_up_a_follower
    leader.elapse(RETRY)
    answer_entries(leader, 2)
    assert not leader.raft.brings_up_a_follower


def test_follower_that_ends_a_round_far_behind_gets_another_round():
    settings = msgspec.structs.replace(PLAIN, max_append_bytes=1, trailing_bytes=100)
    leader = Server(durable=durable_state(log=(1,) * 10), settings=settings)
    leader.win_election()
    leader.propose()
    answer_entries(leader, 3)
    lag(leader, 2, last_index=4)
    leader.receive(2, matched(leader.take_one(AppendEntries, to=2)))
    for _ in range(10):  # the first round ends with 11
        leader.propose()
        answer_entries(leader, 3)
    requests = []
    while leader.raft.brings_up_a_follower:
        requests += leader.take(AppendEntries, to=2)
        leader.receive(2, matched(requests.pop(0)))
    assert leader.raft.followers[2].match_index == 21


def test_stuck_follower_is_not_waited_for():
    """The leader waits for it again when it makes progress."""
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.elapse(STANDSTILL_TIMEOUTS * RETRY)
    leader.raft.sign_of_life(2, leader.now)
    assert leader.raft.brings_up_a_follower
    leader.elapse(1)
    assert not leader.raft.brings_up_a_follower
    leader.receive(2, written(leader.take(InstallSnapshot, to=2)[-1]))
    assert leader.raft.brings_up_a_follower


def test_follower_that_stops_answering_is_not_waited_for():
    """The leader kept its log for 8 s after a partition, so `TestSnapshotRPC3B` failed."""
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.elapse(PLAIN.election_timeout_us - 1)
    assert leader.raft.brings_up_a_follower
    leader.elapse(1)
    assert not leader.raft.brings_up_a_follower


def test_follower_is_waited_for_as_long_as_it_restores():
    """It stores entries until too many wait for the restore, and then answers only heartbeats.

    The leader dropped the entries that it needed next, and a new snapshot restarted the restore.
    """
    leader = leader_with_snapshot(settings=msgspec.structs.replace(PLAIN, trailing_bytes=100))
    answer_entries(leader, 2)
    for _ in range(2 * STANDSTILL_TIMEOUTS):
        leader.propose()
        leader.elapse(RETRY)
        answer_entries(leader, 3)
        for request in leader.take(AppendEntries, to=2):
            if not request.entries:
                leader.receive(2, msgspec.structs.replace(matched(request), applied_index=10))
    assert leader.raft.followers[2].match_index == 12
    assert leader.raft.brings_up_a_follower


def test_follower_is_waited_for_from_the_start_of_its_restore():
    """It may stop storing entries at any moment, and the leader notices that only later."""
    leader = leader_with_snapshot(settings=msgspec.structs.replace(PLAIN, trailing_bytes=1000))
    lag(leader, 2)
    for _ in range(3):
        leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    for applied_index in (10, 11):
        assert leader.raft.brings_up_a_follower
        leader.propose()
        for request in leader.take(AppendEntries, to=2):
            answer = msgspec.structs.replace(matched(request), applied_index=applied_index)
            leader.receive(2, answer)
    assert not leader.raft.brings_up_a_follower


def test_silent_follower_is_not_waited_for():
    leader = leader_with_snapshot()
    leader.propose()
    answer_entries(leader, 3)
    leader.compact()
    leader.elapse(RETRY)
    assert leader.raft.sending.keys() == {2}
    assert not leader.raft.brings_up_a_follower


# ---------------------------------------------------------------------- Figure 13: the receiver


def test_install_1_stale_term():
    """Figure 13: "1. Reply immediately if term < currentTerm"."""
    follower = Server(settings=PLAIN)
    follower.receive(3, append_entries(term=5, after=(0, 0)))
    follower.receive(2, piece(0, term=4))
    assert follower.take_one(InstallSnapshotAnswer) == InstallSnapshotAnswer(100, 5, 0)
    assert follower.raft.leader == 3
    assert follower.received == []


def test_install_2_to_4_pieces_in_order():
    """Figure 13: "2. Create new snapshot file if first chunk (offset is 0). 3. Write data into
    snapshot file at given offset. 4. Reply and wait for more data chunks if done is false".
    """
    follower = Server(settings=PLAIN)
    assert send(follower, piece(0)) == [8]
    assert follower.raft.snapshot.index == 0
    assert send(follower, piece(1)) == [16]
    assert follower.installed == []
    assert send(follower, piece(2)) == [20]
    assert follower.installed == [metadata(10)]
    assert follower.disk.contents_of(metadata(10)) == DATA


def test_install_5_newer_replaces_older():
    """Figure 13: "5. Save snapshot file, discard any existing or partial snapshot with a smaller
    index".
    """
    follower = Server(settings=PLAIN)
    assert send(follower, piece(0), piece(1)) == [8, 16]
    newer = (15, 1)
    assert send(follower, piece(0, of=newer)) == [8]
    assert send(follower, piece(2)) == [0], "of the older one there is nothing any more"
    assert send(follower, piece(0)) == [0], "and an overtaken piece does not bring it back"
    assert send(follower, piece(1, of=newer), piece(2, of=newer)) == [16, 20]
    assert follower.installed == [metadata(15)]


def test_install_6_later_entries_stay():
    """Figure 13: "6. If existing log entry has same index and term as snapshot's last included
    entry, retain log entries following it and reply". §7: "log entries covered by the snapshot
    are deleted but entries following the snapshot are still valid and must be retained."
    """
    follower = Server(durable=durable_state(log=(1,) * 10 + (2, 2)), settings=PLAIN)
    assert send(follower, *(piece(number, term=3) for number in range(3))) == [8, 16, 20]
    assert follower.raft.log_start == follower.disk.log_start == LogStart(10, 1)
    assert follower.terms == [2, 2]
    assert [entry.index for entry in follower.disk.entries] == [11, 12]
    assert follower.raft.commit_index == 10


@pytest.mark.parametrize(
    "log",
    [
        pytest.param((), id="empty"),
        pytest.param((1,) * 4, id="ends before it"),
        pytest.param((1,) * 6 + (2,) * 6, id="another term there"),
    ],
)
def test_install_7_log_is_discarded(log):
    """Figure 13: "7. Discard the entire log". §7: "it is all superseded by the snapshot and may
    possibly have uncommitted entries that conflict with the snapshot."
    """
    follower = Server(durable=durable_state(log=log), settings=PLAIN)
    of = (10, 3)
    assert send(follower, *(piece(number, of=of, term=3) for number in range(3))) == [8, 16, 20]
    assert follower.raft.log_start == follower.disk.log_start == LogStart(10, 3)
    assert (follower.terms, follower.disk.entries) == ([], ())
    assert (follower.raft.last_index, follower.raft.durable_index) == (10, 10)
    follower.receive(2, append_entries(term=3, after=(10, 3), terms=(3,), commit=11))
    assert [entry.index for entry in follower.committed] == [11]


def test_install_8_state_is_replaced_first():
    """Figure 13: "8. Reset state machine using snapshot contents (and load snapshot's cluster
    configuration)". That may take a while. Meanwhile the server stays a follower.
    """
    follower = Server(settings=PLAIN, slow_restore=True)
    send(follower, piece(0), piece(1), piece(2))
    assert follower.installed == [metadata(10)]
    follower.receive(2, append_entries(term=1, after=(10, 1), terms=(1, 1), commit=12))
    assert follower.take_one(AppendEntriesAnswer).match_index == 12
    assert follower.committed == []
    due = follower.raft.deadline()
    assert due is not None
    assert due > follower.now, "nobody is called for what cannot be given out"
    follower.restored()
    assert [entry.index for entry in follower.committed] == [11, 12]


def test_members_come_from_snapshot():
    """Figure 13, 8: "(and load snapshot's cluster configuration)"."""
    follower = Server(settings=PLAIN)
    four = configuration_of([1, 2, 3, 4])
    request = InstallSnapshot(1, 1, SnapshotMetadata(10, 1, 0, four), 3, 0, b"abc")
    assert send(follower, request) == [3]
    assert follower.raft.configuration == four


# ---------------------------------------------------------------------- never backwards


def test_applied_snapshot_is_not_needed():
    """§7: "a snapshot that describes a prefix of its log (due to retransmission or by mistake)"."""
    follower = Server(durable=durable_state(log=(1,) * 12), settings=PLAIN)
    follower.receive(2, append_entries(term=1, after=(12, 1), commit=11))
    assert send(follower, piece(0)) == [20]
    assert (follower.installed, follower.raft.log_start) == ([], LogStart(0, 0))
    assert follower.raft.commit_index == 11


def test_not_needed_waits_for_durability():
    """The answer promises that the entries are durable: the leader will not send them again."""
    follower = Server(settings=PLAIN, slow_disk=True)
    follower.receive(2, append_entries(term=1, after=(0, 0)))
    follower.complete_writes()
    follower.receive(2, append_entries(term=1, after=(0, 0), terms=(1,) * 10, commit=10))
    assert follower.raft.commit_index == 10
    assert send(follower, piece(0)) == []
    follower.complete_writes()
    assert [answer.next_offset for answer in follower.take(InstallSnapshotAnswer)] == [20]


@pytest.mark.parametrize("applied", [10, 12])
@pytest.mark.parametrize(("own_size", "size"), [(None, 20), (33, 33)])
def test_overtaken_snapshot_counts_as_taken_here(applied, own_size, size):
    """Raft ignored such a snapshot, and later asked the disk for the older one that it replaced.

    1. The last piece is being written. 2. Meanwhile the server applies the snapshot's entries. It
    may even take a snapshot of the same index, with other bytes. 3. It keeps its state, and its log
    begins after the snapshot on its disk.
    """
    follower = Server(durable=durable_state(log=(1,) * 9), settings=PLAIN, slow_disk=True)
    for number in (0, 1):
        send(follower, piece(number))
        follower.write_chunk()
    send(follower, piece(2))
    follower.receive(2, append_entries(term=1, after=(9, 1), terms=(1, 1, 1), commit=applied))
    if own_size is not None:
        follower.raft.compact(follower.store_snapshot(10).metadata, own_size, follower.now)
        follower.settle()
    follower.complete_writes()
    follower.take(InstallSnapshotAnswer)
    follower.write_chunk()
    assert follower.take_one(InstallSnapshotAnswer).next_offset == 20
    assert follower.raft.snapshot == follower.disk.newest.metadata
    assert (follower.raft.snapshot_size, follower.terms) == (size, [1, 1])
    assert follower.installed == []
    assert [entry.index for entry in follower.committed] == list(range(1, applied + 1))


def test_complete_snapshot_of_deposed_leader():
    """It is used, because it is the newest on the disk and covers committed entries. But its sender
    gets no answer.
    """
    follower = Server(settings=PLAIN, slow_disk=True)
    for number in (0, 1):
        send(follower, piece(number))
        follower.write_chunk()
    send(follower, piece(2))
    follower.receive(3, append_entries(term=2, after=(0, 0)))
    follower.take(InstallSnapshotAnswer)
    follower.write_chunk()
    follower.complete_writes()
    assert follower.installed == [metadata(10)]
    assert follower.take(InstallSnapshotAnswer) == []


def test_older_own_snapshot_changes_nothing():
    """1. A snapshot of index 5 is being taken. 2. One of index 10 is installed. 3. The first is
    finished.
    """
    follower = Server(durable=durable_state(log=(1,) * 5), settings=PLAIN)
    follower.receive(2, append_entries(term=1, after=(5, 1), commit=5))
    own = follower.raft.snapshot_metadata(5)
    send(follower, piece(0), piece(1), piece(2))
    follower.raft.compact(own, 20, follower.now)
    assert follower.raft.snapshot == metadata(10)


# ---------------------------------------------------------------------- late, lost, repeated


def test_only_next_piece_is_written():
    follower = Server(settings=PLAIN)
    assert send(follower, piece(1)) == [0]
    assert send(follower, piece(0), piece(0), piece(2), piece(1)) == [8, 8, 8, 16]
    assert send(follower, piece(0)) == [16]
    assert send(follower, piece(2), piece(2), piece(0)) == [20, 20, 20]
    assert follower.installed == [metadata(10)]


def test_newest_request_is_answered():
    """A server with a stalled disk gets the same piece again and again, and keeps one copy."""
    follower = Server(settings=PLAIN, slow_disk=True)
    follower.receive(2, append_entries(term=1, after=(0, 0)))
    follower.complete_writes()
    for request_id in (1, 3, 2):
        assert send(follower, piece(0, request_id=request_id)) == []
    assert send(follower, piece(1)) == [0]
    assert len(follower.received) == 1
    follower.write_chunk()
    assert follower.take_one(InstallSnapshotAnswer) == InstallSnapshotAnswer(3, 1, 8)


def test_leaders_pieces_do_not_mix():
    """1. The leader of term 1 has sent two of three pieces. 2. The leader of term 2 has a snapshot
    of the same index and size, with other bytes. 3. Its third piece must not complete the first
    two. It has to send its snapshot from the beginning.
    """
    follower = Server(settings=PLAIN)
    assert send(follower, piece(0), piece(1)) == [8, 16]
    other = DATA[::-1]
    assert send(follower, piece(2, term=2, data=other)) == [0]
    pieces = [piece(number, term=2, data=other) for number in range(3)]
    assert send(follower, *pieces) == [8, 16, 20]
    assert follower.disk.contents_of(metadata(10)) == other


def test_other_leader_waits_for_disk():
    follower = Server(settings=PLAIN, slow_disk=True)
    send(follower, piece(0))
    assert send(follower, piece(0, term=2)) == [], "as if it were lost"
    follower.write_chunk()
    follower.complete_writes()
    assert follower.take(InstallSnapshotAnswer) == [], "of an earlier term"
    send(follower, piece(0, term=2))
    assert len(follower.received) == 1


def test_restarted_follower_begins_again():
    disks = {
        1: durable_state(snapshot=(10, 1), log=(1,)),
        2: durable_state(log=(1,) * 11),
        3: durable_state(log=(1,) * 4),
    }
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks)
    cluster.isolate(3)
    cluster.elect(1)
    cluster.heal()

    def is_second_piece(packet):
        return isinstance(packet.message, InstallSnapshot) and packet.message.offset == 8

    while not any(is_second_piece(packet) for packet in cluster.network):
        cluster.run(1000)
    cluster.crash(3)
    cluster.run(HEARTBEAT)
    cluster.restart(3)
    cluster.run(4 * RETRY)
    assert cluster[3].installed == [cluster[1].raft.snapshot]
    assert cluster[3].raft.commit_index == cluster[1].raft.commit_index


def test_useless_snapshot_is_requested_again():
    """The snapshot was damaged on its way, or the disk has no room for it."""
    follower = Server(settings=PLAIN, slow_disk=True)
    follower.receive(2, append_entries(term=1, after=(0, 0)))
    follower.complete_writes()
    for number in (0, 1):
        send(follower, piece(number))
        follower.write_chunk()
    assert send(follower, piece(2)) == [16]
    follower.raft.chunk_written(follower.received.pop(), 0, follower.now)
    follower.settle()
    assert follower.take_one(InstallSnapshotAnswer).next_offset == 0
    assert follower.installed == []
    assert send(follower, piece(1)) == [0]
    assert send(follower, piece(0)) == []
    assert len(follower.received) == 1


def test_piece_delays_election():
    """A piece shows that there is a leader, like AppendEntries. A candidate becomes a follower."""
    follower = Server(settings=PLAIN)
    follower.time_out()
    while follower.raft.role_name != "candidate":
        follower.time_out()
    follower.receive(2, piece(0, term=follower.raft.current_term))
    assert (follower.raft.role_name, follower.raft.leader) == ("follower", 2)
    due = follower.raft.deadline()
    assert due is not None
    assert due >= follower.now + TIMEOUT


# ---------------------------------------------------------------------- writes under way


def test_write_confirms_no_discarded_entries():
    """1. Entries 1 to 12 of term 1 are on their way to the disk. 2. A snapshot of index 10, term 3
    is installed. This log has another term at 10, so all of it is dropped. 3. The leader sends
    other entries 11 and 12. 4. The old write completes. The new entries must not count as durable.
    """
    follower = Server(settings=PLAIN, slow_disk=True)
    follower.receive(3, append_entries(term=1, after=(0, 0), terms=(1,) * 12))
    request = InstallSnapshot(1, 3, metadata(10, 3), 20, 0, DATA)
    send(follower, request)
    follower.write_chunk()
    follower.receive(2, append_entries(term=3, after=(10, 3), terms=(3, 3)))
    assert follower.raft.durable_index == 10
    follower.take(AppendEntriesAnswer)
    follower.complete_write()
    assert follower.raft.durable_index == 10
    assert follower.take(AppendEntriesAnswer) == []
    follower.complete_write()
    assert follower.take_one(AppendEntriesAnswer).match_index == 12
    assert follower.disk.log_start == LogStart(10, 3)
    assert [entry.term for entry in follower.disk.entries] == [3, 3]


@pytest.mark.parametrize("keep_write", [False, True])
@pytest.mark.parametrize("log", [(), (1,) * 4, (1,) * 12, (1,) * 6 + (2,) * 6])
def test_crash_during_install(
    log,
    keep_write,
):
    """After its restart, the server still has everything that it had acknowledged."""
    snapshot = (10, 3)

    def start():
        cluster = RaftCluster(3, settings=PLAIN, disks={1: durable_state(log=log)}, slow_disks=True)
        for number in range(3):
            cluster[1].receive(2, piece(number, of=snapshot, term=3))
        return cluster

    steps = [
        lambda server: server.complete_writes(),
        lambda server: server.write_chunk(),
        lambda server: server.receive(2, piece(1, of=snapshot, term=3)),
        lambda server: server.write_chunk(),
        lambda server: server.receive(2, piece(2, of=snapshot, term=3)),
        lambda server: server.write_chunk(),
        lambda server: server.receive(
            2, append_entries(term=3, after=snapshot, terms=(3, 3), commit=11)
        ),
        lambda server: server.complete_write(),
        lambda server: server.complete_writes(),
    ]
    for crash_after in range(len(steps) + 1):
        cluster = start()
        server = cluster[1]
        for step in steps[:crash_after]:
            if step is not steps[7] or server.disk.pending:
                step(server)
        promised = max(
            [answer.match_index for answer in server.take(AppendEntriesAnswer)]
            + [10 for answer in server.take(InstallSnapshotAnswer) if answer.next_offset == 20],
            default=0,
        )
        cluster.crash(1, keep_write=keep_write)
        cluster.restart(1)
        raft = cluster[1].raft
        assert raft.last_index >= max(promised, len(log) if crash_after < 6 else 10)
        if promised >= 10:
            assert raft.snapshot == metadata(*snapshot)
        if promised == 12:
            assert [raft.term_at(index) for index in (10, 11, 12)] == [3, 3, 3]


# ---------------------------------------------------------------------- restoring takes its time


def test_newer_snapshot_during_restore():
    """The layer above learns of it at once, and may cancel the first restore."""
    follower = Server(settings=PLAIN, slow_restore=True)
    send(follower, piece(0), piece(1), piece(2))
    newer = (20, 1)
    assert send(follower, *(piece(number, of=newer) for number in range(3))) == [8, 16, 20]
    follower.receive(2, append_entries(term=1, after=newer, terms=(1,), commit=21))
    assert follower.installed == [metadata(10), metadata(20)]
    follower.raft.snapshot_restored(10, follower.now)
    follower.settle()
    assert follower.committed == []
    follower.restored()
    assert [entry.index for entry in follower.committed] == [21]


def test_expired_forwards_during_restore():
    """Proposals time out even if the layer above takes no events meanwhile."""
    follower = Server(settings=PRODUCTION)
    follower.receive(2, append_entries(term=1, after=(0, 0)))
    assert follower.raft.forward(5, b"data", follower.now)
    follower.raft.take_ready(follower.now)
    for _ in range(40):
        follower.now += HEARTBEAT
        follower.raft.receive(NodeId(2), append_entries(term=1, after=(0, 0)), follower.now)
        follower.raft.wake(follower.now)
        follower.raft.take_ready(follower.now)
        due = follower.raft.deadline()
        assert due is not None
        assert due > follower.now
    assert follower.raft.take_events(follower.now).forward_outcomes == [ForwardLost(5)]
    assert follower.take(Forward) == []


# ---------------------------------------------------------------------- a snapshot that is lost


def lost_server(**options):
    """A server whose log begins after index 10, and whose snapshot cannot be read."""
    state = durable_state(snapshot=(10, 1), log=(1, 1), snapshot_is_lost=True)
    return Server(durable=state, settings=PRODUCTION, **options)


def test_server_without_snapshot_votes():
    server = lost_server()
    server.elapse(20 * TIMEOUT)
    assert (server.raft.role_name, server.raft.current_term) == ("follower", 1)
    assert server.sent == []
    server.receive(2, PreVote(1, 2, last_log_index=12, last_log_term=1))
    server.receive(2, RequestVote(2, 2, last_log_index=11, last_log_term=1))
    assert not server.take_one(RequestVoteAnswer).vote_granted, "its log is the longer one"
    server.receive(3, RequestVote(3, 2, last_log_index=12, last_log_term=1))
    assert server.take_one(RequestVoteAnswer).vote_granted


def test_server_without_snapshot_asks():
    """It keeps its entries, because it may have acknowledged them."""
    server = lost_server()
    server.receive(2, append_entries(term=1, after=(12, 1), terms=(1,), commit=13))
    assert server.take_one(SnapshotNeeded) == SnapshotNeeded(7, 1, 10)
    assert (server.raft.leader, server.raft.last_index, server.committed) == (2, 12, [])
    server.receive(2, piece(0, of=(9, 1)))
    assert server.take_one(SnapshotNeeded) == SnapshotNeeded(100, 1, 10)
    assert server.raft.snapshot_is_lost
    assert send(server, piece(0), piece(1), piece(2)) == [8, 16, 20]
    assert not server.raft.snapshot_is_lost
    assert server.installed == [metadata(10)]
    assert server.terms == [1, 1]
    server.receive(2, append_entries(term=1, after=(12, 1), terms=(1,), commit=13))
    assert [entry.index for entry in server.committed] == [11, 12, 13]


def test_newest_snapshot_is_sent():
    disks = {
        1: durable_state(snapshot=(12, 1)),
        2: durable_state(log=(1,) * 12),
        3: durable_state(snapshot=(10, 1), log=(1, 1), snapshot_is_lost=True),
    }
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks)
    cluster.elect(1)
    cluster.run(RETRY)
    assert cluster[3].installed == [metadata(12)]
    assert cluster[1].snapshots_wanted == []
    cluster.propose(1)
    cluster.run(3 * HEARTBEAT)
    assert cluster[3].raft.commit_index == cluster[1].raft.commit_index == 14


def test_leader_requests_a_snapshot():
    """It does so as soon as its own state covers the index."""
    disks = {
        1: durable_state(log=(1,) * 12),
        2: durable_state(log=(1,) * 12),
        3: durable_state(snapshot=(10, 1), log=(1, 1), snapshot_is_lost=True),
    }
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks)
    cluster.elect(1)
    cluster.run(5 * HEARTBEAT)
    wanted = cluster[1].snapshots_wanted
    assert set(wanted) == {10}
    assert 2 <= len(wanted) <= 7, "with each heartbeat, until there is one"
    cluster[1].compact()
    cluster.run(RETRY)
    assert cluster[3].installed == [cluster[1].raft.snapshot]
    assert cluster[3].raft.commit_index == cluster[1].raft.commit_index


def test_impossible_snapshot_is_not_requested():
    """A new leader does not know yet what is committed. The follower asks again."""
    leader = Server(durable=durable_state(log=(1,) * 12), settings=PLAIN)
    leader.win_election()
    probe = leader.take_one(AppendEntries, to=2)
    leader.receive(2, SnapshotNeeded(probe.id, probe.term, 10))
    assert leader.snapshots_wanted == []
    leader.propose()
    answer_entries(leader, 3)
    assert leader.snapshots_wanted == []
    leader.elapse(HEARTBEAT)
    heartbeat = leader.take(AppendEntries, to=2)[-1]
    leader.receive(2, SnapshotNeeded(heartbeat.id, heartbeat.term, 10))
    assert leader.snapshots_wanted == [10]


def test_only_newest_answer_needs_snapshot():
    leader = leader_with_snapshot()
    probe = leader.take_one(AppendEntries, to=2)
    leader.elapse(HEARTBEAT)
    heartbeat = leader.take_one(AppendEntries, to=2)
    leader.receive(2, SnapshotNeeded(heartbeat.id, heartbeat.term, 10))
    leader.receive(2, matched(probe))
    assert leader.take_one(InstallSnapshot, to=2).offset == 0
    assert leader.take(AppendEntries, to=2) == [], "the probe was answered by an earlier life"
    leader.elapse(HEARTBEAT)
    leader.receive(2, matched(leader.take_one(AppendEntries, to=2)))
    leader.receive(2, SnapshotNeeded(heartbeat.id, heartbeat.term, 10))
    leader.propose()
    assert len(leader.take_one(AppendEntries, to=2).entries) == 1


def test_too_old_transfer_begins_again():
    """1. A follower has a part of the snapshot. 2. Entries come to it after all, and it compacts
    them. 3. It restarts, and cannot read its snapshot any more.
    """
    leader = leader_with_snapshot()
    lag(leader, 2)
    leader.receive(2, written(leader.take_one(InstallSnapshot, to=2)))
    leader.propose()
    answer_entries(leader, 3)
    assert leader.compact().index == 13
    leader.elapse(HEARTBEAT)
    heartbeat = leader.take(AppendEntries, to=2)[-1]
    leader.receive(2, SnapshotNeeded(heartbeat.id, heartbeat.term, 12))
    request = leader.take(InstallSnapshot, to=2)[-1]
    assert (request.snapshot.index, request.offset) == (13, 0)


# ---------------------------------------------------------------------- a snapshot of each entry


@pytest.mark.long
@pytest.mark.parametrize("settings", [PLAIN, PRODUCTION], ids=["plain", "production"])
def test_snapshot_after_each_entry(settings):
    """One follower is cut off again and again. It needs a snapshot each time, and gets it."""
    cluster = RaftCluster(3, settings=settings)
    cluster.elect(1)
    for turn in range(40):
        if turn % 2:
            cluster.heal()
        else:
            cluster.isolate(3)
        for _ in range(3):
            cluster.propose(1)
            cluster.run(5_000)
            for server in cluster.up:
                if server.committed and server.committed[-1].index > server.raft.snapshot.index:
                    server.compact()
            cluster.collect()
        cluster.run(2 * PRODUCTION.append_timeout_us if turn % 2 else HEARTBEAT)
        if turn % 2:
            assert cluster[3].raft.commit_index == cluster[1].raft.commit_index
    assert cluster[1].raft.is_leader
    assert cluster[1].raft.commit_index >= 120
    assert cluster[1].raft.log_start.index == cluster[1].raft.commit_index
    assert len(cluster[3].installed) >= 10
