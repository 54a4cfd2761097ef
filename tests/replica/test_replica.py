"""One replica with a real core and state. The test plays the other servers."""

import random

import msgspec
import pytest
from tests.support.configurations import configuration_of

from quorate.codec.batch import (
    OpenedSession,
    OpenSession,
    Refusal,
    Submission,
    SubmissionOutcomes,
    decode_batch,
    decode_results,
    encode_batch,
    encode_results,
)
from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    CommitOffer,
    Forward,
    ForwardAnswer,
    ForwardPlaced,
    InstallSnapshot,
    PreVote,
    PreVoteAnswer,
    ReadIndex,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
)
from quorate.raft.ready import DurableState, Envelope
from quorate.raft.settings import Settings
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.outcomes import Completed, Interrupted, NotProposed, ReadReady
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import NEVER, ReplicaLimits, SessionLimits, SnapshotSettings
from quorate.replica.submissions import MAX_FIRST_ENTRIES
from quorate.storage.snapshots import StoredSnapshot

SETTINGS = Settings()
SNAPSHOT_SIZE = 1000
BIG, BIG_TOO = "a" * 40_000, "b" * 40_000
"""A section of a snapshot has room for only one of these."""
ON_DEMAND = SnapshotSettings(max_raft_state=NEVER)
IN_PARTS = SnapshotSettings(max_raft_state=NEVER, part_bytes=1)
CLIENT_SESSION = 2
"""The session that `Server.lead` and `Server.follow` have opened: index 2 of the log."""


class Words:
    """A state machine that collects commands, and replies to each with its capitals."""

    def __init__(self):
        self.words = []

    def apply(self, command):
        self.words.append(command)
        return command.upper()

    def query(self, query):
        assert query == "all"
        return list(self.words)

    def snapshot(self):
        return iter(list(self.words))

    def restore(self, section):
        self.words.append(section)

    def dismantle(self):
        while self.words:
            self.words.pop()
            yield

    def digest(self):
        return b"\n".join(self.words)


def _new_state():
    return ReplicatedState(Words(), SessionTable(SessionLimits()))


class Server:
    """Server 1 of three. Its output is collected in lists."""

    def __init__(
        self,
        *,
        limits=None,
        voters=3,
        durable=None,
        snapshots=None,
        holds_entries=False,
    ):
        snapshot = SnapshotMetadata(0, 0, 0, configuration_of(range(1, voters + 1)))
        self.now = 0
        self.raft = Raft(
            NodeId(1),
            durable=durable or DurableState(0, None, snapshot),
            settings=SETTINGS,
            rng=random.Random(0),
            now=0,
        )
        self.replica = Replica(
            self.raft, _new_state, limits, snapshots=snapshots, holds_entries=holds_entries
        )
        self.raft_state_bytes = 0
        """The size of the Raft state that its disk reports."""
        self.received = []
        self.sent = []
        self.writes = []
        self.outcomes = []
        self.answers = []
        self.term = 0

    @property
    def state(self):
        return self.replica.state

    # ------------------------------------------------------------------ its driver

    def turn(self):
        """Runs turns of the driver until nothing is due. Writes complete at once."""
        for _ in range(10):
            for report in self.replica.take_reports(self.now):
                if isinstance(report, ReadReady):
                    self.answers.append((report.ticket, self.state.query(report.query)))
                else:
                    self.outcomes.append(report)
            ready = self.raft.take_ready(self.now)
            self.sent += ready.messages
            self.received += ready.received
            if ready.write is not None:
                self.writes.append(ready.write)
                self.replica.persisted(
                    ready.write.number, self.now, raft_state_bytes=self.raft_state_bytes
                )

    def submit(self, *operations, first_ticket=1):
        for ticket, operation in enumerate(operations, first_ticket):
            self.replica.submit(ticket, operation)
        self.replica.propose(self.now)
        self.turn()

    def read(self, ticket):
        self.replica.read(ticket, "all")
        self.turn()

    def receive(self, sender, *messages):
        """Takes in messages that arrive together."""
        for message in messages:
            self.replica.receive(NodeId(sender), message, self.now)
        self.turn()

    def wait(self, microseconds):
        """Lets time pass in small steps."""
        end = self.now + microseconds
        while self.now < end:
            self.now = min(end, self.now + SETTINGS.heartbeat_interval_us)
            self.raft.wake(self.now)
            self.turn()

    def take_part(self):
        """Returns the next part of a snapshot, which must be due."""
        part = self.replica.take_snapshot_part(self.now)
        assert part is not None
        assert self.replica.take_snapshot_part(self.now) is None, "one at a time"
        return part

    def write_part(self, part):
        """Reports that a part is on the disk."""
        stored = StoredSnapshot(part.metadata, SNAPSHOT_SIZE) if part.is_last else None
        self.replica.snapshot_written(stored, self.now)
        self.now += SnapshotSettings().pause_us
        self.turn()

    def restore(self, *words):
        """Restores the requested snapshot, which holds these words."""
        snapshot = self.replica.take_restore()
        assert snapshot is not None
        for section in sections_of(snapshot.index, *words):
            self.replica.restore(section, self.now)
        self.turn()

    def take(self, kind):
        """Removes and returns what it sent of one kind."""
        taken = [e.message for e in self.sent if isinstance(e.message, kind)]
        self.sent = [e for e in self.sent if not isinstance(e.message, kind)]
        return taken

    def take_outcomes(self):
        outcomes, self.outcomes = self.outcomes, []
        return outcomes

    def take_answers(self):
        answers, self.answers = self.answers, []
        return answers

    # ------------------------------------------------------------------ as the leader

    def acknowledge(self):
        """Lets follower 2 accept all entries, so that a majority has them."""
        while requests := self.take(AppendEntries):
            for request in {request.id: request for request in requests}.values():
                last = request.prev_log_index + len(request.entries)
                self.receive(2, AppendEntriesAnswer(request.id, self.term, True, last, 0, 0))

    def win_election(self):
        while not (questions := self.take(PreVote)):
            self.wait(SETTINGS.election_timeout_us // 2)
        self.receive(2, PreVoteAnswer(questions[0].id, questions[0].term - 1, True))
        request = self.take(RequestVote)[0]
        self.term = request.term
        self.receive(2, RequestVoteAnswer(request.id, request.term, True))
        assert self.raft.is_leader

    def lead(self):
        """Wins an election and opens a session."""
        self.win_election()
        self.submit(OpenSession())
        self.acknowledge()
        assert self.take_outcomes() == [Completed(1, OpenedSession(CLIENT_SESSION))]

    # ------------------------------------------------------------------ as a follower

    def append(self, sender, *entries, term, previous, commit):
        return AppendEntries(1000 * sender + term, term, *previous, commit, entries)

    def follow(self, leader, *, term):
        """Follows a leader that has opened a session."""
        self.term = term
        entries = (no_op(1, term), entry(2, term, OpenSession()))
        self.receive(leader, self.append(leader, *entries, term=term, previous=(0, 0), commit=2))
        self.take(AppendEntriesAnswer)
        assert self.raft.leader == leader
        assert self.state.last_applied == 2


def entry(index, term, *operations):
    return Entry(index, term, index, EntryKind.DATA, encode_batch(operations))


def no_op(index, term):
    return Entry(index, term, index, EntryKind.NO_OP, b"")


def sections_of(index, *words):
    """Returns a snapshot of the state after a no-op, a session, and an entry for each word."""
    state = _new_state()
    state.apply(no_op(1, 1))
    state.apply(entry(2, 1, OpenSession()))
    for number, word in enumerate(words, 3):
        state.apply(entry(number, 1, write(word, seq=number - 2)))
    assert state.last_applied == index
    return list(state.snapshot())


def installed(server, index):
    """Stores a leader's snapshot of term 1 on the server's disk."""
    snapshot = SnapshotMetadata(index, 1, index, configuration_of([1, 2, 3]))
    server.receive(2, InstallSnapshot(index, server.term, snapshot, 10, 0, bytes(10)))
    (chunk,) = server.received
    server.received.clear()
    server.raft.chunk_written(chunk, 10, server.now)
    server.turn()


def write(*words, seq=1):
    return Submission(CLIENT_SESSION, 0, seq, tuple(word.encode() for word in words))


def result(*replies):
    return SubmissionOutcomes(tuple(reply.encode() for reply in replies))


@pytest.fixture
def leader():
    server = Server()
    server.lead()
    return server


@pytest.fixture
def follower():
    server = Server()
    server.follow(2, term=1)
    return server


# ---------------------------------------------------------------------- at the leader


def test_submission_completes_on_commit(leader):
    leader.submit(write("a", "b"))
    assert leader.take_outcomes() == []
    leader.acknowledge()
    assert leader.take_outcomes() == [Completed(1, result("A", "B"))]
    assert leader.state.query("all") == [b"a", b"b"]


def test_large_repetition_needs_no_entry(leader):
    """Another entry would carry the write to all servers again, perhaps over slow lines."""
    leader.submit(write("a", BIG))
    leader.acknowledge()
    before = leader.raft.last_index
    leader.submit(write("a", BIG), write(BIG, seq=2), first_ticket=2)
    assert leader.raft.last_index == before
    leader.submit(write(BIG_TOO, seq=2), write(BIG, "c", seq=2), first_ticket=4)
    leader.acknowledge()
    assert leader.take_outcomes() == [
        *(
            Completed(1, result("A", BIG.upper())),
            Completed(2, result("A", BIG.upper())),
            Completed(3, result(BIG.upper())),
        ),
        Completed(4, SubmissionOutcomes((Refusal.MISMATCH,))),
        Completed(5, result(BIG.upper(), "C")),
    ]


def test_fence_goes_into_the_log(leader):
    """Otherwise another abandoned write could still be executed, after later reads."""
    leader.submit(write(BIG, seq=2))
    leader.acknowledge()
    leader.submit(msgspec.structs.replace(write(BIG, seq=2), acked=2), first_ticket=2)
    leader.submit(write("a"), first_ticket=3)  # this submission is late
    leader.acknowledge()
    assert leader.take_outcomes() == [
        Completed(1, result(BIG.upper())),
        Completed(2, SubmissionOutcomes((Refusal.STALE,))),
        Completed(3, SubmissionOutcomes((Refusal.STALE,))),
    ]


def test_submissions_share_an_entry(leader):
    before = leader.raft.last_index
    leader.submit(write("a"), write("b", seq=2), OpenSession(), first_ticket=5)
    leader.acknowledge()
    assert leader.raft.last_index == before + 1
    assert leader.take_outcomes() == [
        Completed(5, result("A")),
        Completed(6, result("B")),
        Completed(7, OpenedSession(before + 1)),
    ]


def test_refused_operation_completes(leader):
    leader.submit(Submission(99, 0, 1, (b"a",)))
    leader.acknowledge()
    expired = SubmissionOutcomes((Refusal.SESSION_EXPIRED,))
    assert leader.take_outcomes() == [Completed(1, expired)]


def test_max_batch_bytes():
    server = Server(limits=ReplicaLimits(max_batch_bytes=200))
    server.lead()
    before = server.raft.last_index
    server.submit(
        write("a" * 50),  # with 37 bytes around it
        write("b" * 50, seq=2),
        write("c" * 50, seq=3),
        write("d" * 500, seq=4),
        write("e", seq=5),
    )
    server.acknowledge()
    assert [outcome.ticket for outcome in server.take_outcomes()] == [1, 2, 3, 4, 5]
    sizes = [
        len(decode_batch(server.raft.committed_entry(index).data))
        for index in range(before + 1, server.raft.last_index + 1)
    ]
    assert sizes == [2, 1, 1, 1]


def test_one_session_per_entry(leader):
    # Its index is the session's id.
    leader.submit(OpenSession(), OpenSession(), write("a"), OpenSession())
    leader.acknowledge()
    assert leader.take_outcomes() == [
        Completed(1, OpenedSession(3)),
        Completed(2, OpenedSession(4)),
        Completed(3, result("A")),
        Completed(4, OpenedSession(5)),
    ]


def test_max_uncommitted_bytes():
    server = Server(limits=ReplicaLimits(max_uncommitted_bytes=100))
    server.lead()
    server.submit(write("a" * 200))
    assert server.take_outcomes() == []
    server.submit(write("b", seq=2), first_ticket=2)
    assert server.take_outcomes() == [NotProposed(2)]
    server.acknowledge()
    assert server.take_outcomes() == [Completed(1, result("A" * 200))]
    server.submit(write("b", seq=2), first_ticket=3)
    server.acknowledge()
    assert server.take_outcomes() == [Completed(3, result("B"))]


def test_repeated_forwards_do_not_grow_the_log_of_a_leader_that_cannot_commit_yet():
    """Followers repeated their requests for sessions faster than they received the earlier log.

    Each new leader had more to send before its first commit, so no call was ever answered.
    """
    server = Server()
    server.win_election()
    before, request = server.raft.last_index, encode_batch((OpenSession(),))
    for number in range(1, 100):
        server.receive(3, Forward(number, server.term, request))
    assert server.raft.last_index == before + MAX_FIRST_ENTRIES
    server.acknowledge()
    for number in range(100, 200):
        server.receive(3, Forward(number, server.term, request))
    assert server.raft.last_index == before + MAX_FIRST_ENTRIES + 100


def test_lost_entries_free_uncommitted_bytes():
    server = Server(limits=ReplicaLimits(max_uncommitted_bytes=100))
    server.lead()
    server.submit(write("a" * 200))
    server.receive(3, Forward(1, server.term, encode_batch((write("b" * 200, seq=2),))))
    server.wait(2 * SETTINGS.election_timeout_us)  # without an answer it stops leading
    assert not server.raft.is_leader
    server.win_election()
    server.acknowledge()
    server.submit(write("c", seq=2), first_ticket=2)
    assert NotProposed(2) not in server.take_outcomes()


# ---------------------------------------------------------------------- a deposed leader


def test_new_leader_interrupts_submissions(
    leader,
):
    leader.submit(write("a"))
    leader.submit(write("b", seq=2), first_ticket=2)
    newer = leader.term + 1
    leader.receive(3, leader.append(3, term=newer, previous=(2, 1), commit=2))
    assert leader.take_outcomes() == [Interrupted(1), Interrupted(2)]
    # The entry is committed later, but no second outcome is reported.
    a, b = entry(3, 1, write("a")), entry(4, newer, write("x", seq=2))
    leader.receive(3, leader.append(3, a, b, term=newer, previous=(2, 1), commit=4))
    assert leader.take_outcomes() == []
    assert leader.state.query("all") == [b"a", b"x"]


def test_lost_majority_interrupts_submissions(leader):
    leader.submit(write("a"))
    leader.wait(2 * SETTINGS.election_timeout_us)
    assert leader.take_outcomes() == [Interrupted(1)]


def test_other_entry_at_the_index(leader):
    # One message brings the new leader, its entry, and the commit index.
    leader.submit(write("a"))
    index, newer = leader.raft.last_index, leader.term + 1
    other = entry(index, newer, write("other"))
    leader.receive(3, leader.append(3, other, term=newer, previous=(2, 1), commit=index))
    assert leader.take_outcomes() == [NotProposed(1)]
    assert leader.state.query("all") == [b"other"]


def test_own_entry_committed_by_other_leader(leader):
    leader.submit(write("a"))
    index, newer = leader.raft.last_index, leader.term + 1
    after = no_op(index + 1, newer)
    leader.receive(3, leader.append(3, after, term=newer, previous=(index, 1), commit=index + 1))
    assert leader.take_outcomes() == [Completed(1, result("A"))]


def test_leader_of_two_terms(leader):
    # 1. Its entry at index 3 reaches no other server, and another leader's entry replaces it.
    leader.submit(write("first"))
    newer = leader.term + 1
    leader.receive(3, leader.append(3, no_op(3, newer), term=newer, previous=(2, 1), commit=2))
    assert leader.take_outcomes() == [Interrupted(1)]
    # 2. It leads again. A new submission gets its own result.
    leader.win_election()
    leader.submit(write("second"), first_ticket=2)
    leader.acknowledge()
    assert leader.take_outcomes() == [Completed(2, result("SECOND"))]
    assert leader.state.query("all") == [b"second"]


# ---------------------------------------------------------------------- at a follower


def told(ticket, result):
    """Returns an outcome that another server has reported."""
    return Completed(ticket, result, from_peer=True)


def test_follower_forwards_submissions(follower):
    follower.submit(write("a"), write("b", seq=2))
    (forward,) = follower.take(Forward)
    assert decode_batch(forward.data) == (write("a"), write("b", seq=2))
    assert follower.take_outcomes() == []
    results = encode_results((result("A"), result("B")))
    follower.receive(2, ForwardAnswer(forward.id, 1, results))
    assert follower.take_outcomes() == [told(1, result("A")), told(2, result("B"))]
    # The leader has applied the write. This server does so when it learns the commit index.
    assert follower.state.query("all") == []


def test_answers_may_come_in_any_order(follower):
    follower.submit(write("a"))
    follower.submit(write("b", seq=2), first_ticket=2)
    first, second = follower.take(Forward)
    follower.receive(2, ForwardAnswer(second.id, 1, encode_results((result("B"),))))
    follower.receive(2, ForwardAnswer(first.id, 1, encode_results((result("A"),))))
    assert follower.take_outcomes() == [told(2, result("B")), told(1, result("A"))]


def test_refused_forward_is_interrupted(follower):
    # 1. The leader appends the request to its log. 2. It steps down. 3. The network delivers the
    # request a second time, and that copy is refused. 4. The entry is committed nevertheless.
    follower.submit(write("a"), write("b", seq=2))
    (forward,) = follower.take(Forward)
    follower.receive(2, ForwardAnswer(forward.id, 1, None))
    assert follower.take_outcomes() == [Interrupted(1), Interrupted(2)]


def test_no_proposal_without_leader():
    server = Server()
    server.submit(write("a"))
    assert server.take_outcomes() == [NotProposed(1)]
    assert server.take(Forward) == []


def test_unanswered_forward_is_interrupted(follower):
    follower.submit(write("a"))
    (forward,) = follower.take(Forward)
    for _ in range(11):
        follower.wait(SETTINGS.forward_timeout_us // 10)
        follower.receive(2, follower.append(2, term=1, previous=(2, 1), commit=2))
    assert follower.take_outcomes() == [Interrupted(1)]
    follower.receive(2, ForwardAnswer(forward.id, 1, encode_results((result("A"),))))
    assert follower.take_outcomes() == []


def test_leader_change_interrupts_forwards(follower):
    follower.submit(write("a"))
    follower.receive(3, follower.append(3, term=2, previous=(2, 1), commit=2))
    assert follower.take_outcomes() == [Interrupted(1)]


def test_lost_link_interrupts_forwards(follower):
    follower.submit(write("a"))
    follower.raft.link_changed(NodeId(2), up=False, now=follower.now)
    follower.turn()
    assert follower.take_outcomes() == [Interrupted(1)]


GARBAGE = [
    b"",
    b"\xff",
    b"garbage",
    encode_results(()),
    encode_results((result("A"),)),
    encode_results((result("A"), result("B"), result("C"))),
    encode_results((OpenedSession(5), result("B"))),
    encode_results((result("A"), OpenedSession(5))),
    encode_results((result(), result("B"))),
    encode_results((result("A", "A"), result("B"))),
]


@pytest.mark.parametrize("data", GARBAGE, ids=range(len(GARBAGE)))
def test_nonsense_answer_is_interrupted(follower, data):
    # It does not show whether the writes were executed, and must not stop this server.
    follower.submit(write("a"), write("b", seq=2))
    (forward,) = follower.take(Forward)
    follower.receive(2, ForwardAnswer(forward.id, 1, data))
    assert follower.take_outcomes() == [Interrupted(1), Interrupted(2)]


def test_a_keep_alive_has_one_outcome(follower):
    follower.submit(write(), OpenSession())
    (forward,) = follower.take(Forward)
    results = (result(), OpenedSession(9))
    follower.receive(2, ForwardAnswer(forward.id, 1, encode_results(results)))
    assert follower.take_outcomes() == [told(1, result()), told(2, OpenedSession(9))]
    expired = SubmissionOutcomes((Refusal.SESSION_EXPIRED,))
    follower.submit(write())
    (forward,) = follower.take(Forward)
    follower.receive(2, ForwardAnswer(forward.id, 1, encode_results((expired,))))
    assert follower.take_outcomes() == [told(1, expired)]


# ---------------------------------------------------------------------- passed on to this one


def test_forwarded_batch_gets_results(
    leader,
):
    batch = encode_batch((write("a"), OpenSession()))
    leader.receive(3, Forward(77, leader.term, batch))
    assert leader.take(ForwardAnswer) == []
    index = leader.raft.last_index
    leader.acknowledge()
    (answer,) = leader.take(ForwardAnswer)
    assert answer.id == 77
    assert answer.data is not None
    assert decode_results(answer.data) == (result("A"), OpenedSession(index))
    # The bytes are in the log as they were received.
    assert leader.raft.committed_entry(index).data == batch


@pytest.mark.parametrize(
    "data",
    [b"", b"garbage", b"\xff" * 100, encode_batch((OpenSession(), write("a"), OpenSession()))],
)
def test_invalid_batch_is_refused(leader, data):
    before = leader.raft.last_index
    leader.receive(3, Forward(77, leader.term, data))
    assert leader.take(ForwardAnswer) == [ForwardAnswer(77, leader.term, None)]
    assert leader.raft.last_index == before


def test_follower_refuses_batch(follower):
    follower.receive(3, Forward(77, 1, encode_batch((write("a"),))))
    assert follower.take(ForwardAnswer) == [ForwardAnswer(77, 1, None)]


def test_full_leader_refuses_batch():
    server = Server(limits=ReplicaLimits(max_uncommitted_bytes=100))
    server.lead()
    server.receive(3, Forward(1, server.term, encode_batch((write("a" * 200),))))
    server.receive(3, Forward(2, server.term, encode_batch((write("b", seq=2),))))
    assert server.take(ForwardAnswer) == [ForwardAnswer(2, server.term, None)]
    server.acknowledge()
    assert [answer.id for answer in server.take(ForwardAnswer)] == [1]


def test_deposed_leader_answers_nothing(leader):
    leader.receive(2, Forward(77, leader.term, encode_batch((write("a"),))))
    leader.receive(3, leader.append(3, term=leader.term + 1, previous=(2, 1), commit=2))
    assert leader.take(ForwardAnswer) == []


def test_overwritten_batch_is_refused(leader):
    leader.receive(2, Forward(77, leader.term, encode_batch((write("a"),))))
    newer = leader.term + 1
    other = entry(3, newer, write("other"))
    leader.receive(3, leader.append(3, other, term=newer, previous=(2, 1), commit=3))
    assert leader.take(ForwardAnswer) == [ForwardAnswer(77, newer, None)]


def test_repeated_batch_executes_once(leader):
    batch = encode_batch((write("a"),))
    leader.receive(3, Forward(1, leader.term, batch), Forward(2, leader.term, batch))
    leader.acknowledge()
    one, two = leader.take(ForwardAnswer)
    assert one.data == two.data == encode_results((result("A"),))
    assert leader.state.query("all") == [b"a"]


# ---------------------------------------------------------------------- reads


def test_leader_serves_confirmed_read(leader):
    leader.read(1)
    assert leader.take_answers() == []
    leader.acknowledge()
    assert leader.take_answers() == [(1, [])]


def test_reads_share_a_round(leader):
    for ticket in range(1, 101):
        leader.replica.read(ticket, "all")
    leader.turn()
    assert len(leader.take(AppendEntries)) == 1  # one follower and the leader are a majority
    for ticket in range(101, 201):
        leader.replica.read(ticket, "all")
    leader.turn()
    assert leader.take(AppendEntries) == []


def test_read_sees_committed_writes(leader):
    leader.submit(write("a"))
    leader.acknowledge()
    leader.read(1)
    leader.acknowledge()
    assert leader.take_answers() == [(1, [b"a"])]


def test_read_during_round_waits(leader):
    leader.read(1)
    (to_two,) = leader.take(AppendEntries)
    leader.read(2)
    leader.receive(2, AppendEntriesAnswer(to_two.id, leader.term, True, 2, 0, 0))
    assert leader.take_answers() == [(1, [])]
    leader.acknowledge()
    assert leader.take_answers() == [(2, [])]


def test_new_leader_reads_after_own_entry(leader):
    server = Server()
    server.win_election()
    server.read(1)
    requests = server.take(AppendEntries)
    for request in requests:
        if not request.entries:
            server.receive(2, AppendEntriesAnswer(request.id, server.term, True, 0, 0, 0))
    assert server.take_answers() == []
    server.sent += [Envelope(NodeId(2), request) for request in requests if request.entries]
    server.acknowledge()
    assert server.take_answers() == [(1, [])]
    assert leader.raft.is_leader


def test_cancelled_read(leader):
    leader.replica.read(1, "all")
    leader.replica.read(2, "all")
    leader.replica.cancel_read(1)
    leader.turn()
    leader.read(3)
    leader.replica.cancel_read(3)
    leader.acknowledge()
    assert leader.take_answers() == [(2, [])]


def test_a_server_alone_serves_at_once():
    server = Server(voters=1)
    while not server.raft.is_leader:
        server.wait(SETTINGS.election_timeout_us)
    server.submit(OpenSession())
    assert server.take_outcomes() == [Completed(1, OpenedSession(CLIENT_SESSION))]
    server.submit(write("a"))
    server.read(1)
    assert server.take_outcomes() == [Completed(1, result("A"))]
    assert server.take_answers() == [(1, [b"a"])]


def test_follower_serves_read_after_applying(follower):
    follower.read(1)
    (question,) = follower.take(ReadIndex)
    follower.receive(2, ReadIndexAnswer(question.id, 1, 4))
    assert follower.take_answers() == []
    a, b = entry(3, 1, write("a")), entry(4, 1, write("b", seq=2))
    follower.receive(2, follower.append(2, a, b, term=1, previous=(2, 1), commit=3))
    assert follower.take_answers() == []
    follower.receive(2, follower.append(2, term=1, previous=(4, 1), commit=4))
    assert follower.take_answers() == [(1, [b"a", b"b"])]


def test_follower_requests_one_index(follower):
    for ticket in (1, 2, 3):
        follower.replica.read(ticket, "all")
    follower.turn()
    follower.read(4)
    (question,) = follower.take(ReadIndex)
    follower.receive(2, ReadIndexAnswer(question.id, 1, 2))
    assert [ticket for ticket, _ in follower.take_answers()] == [1, 2, 3]
    (question,) = follower.take(ReadIndex)
    follower.receive(2, ReadIndexAnswer(question.id, 1, 2))
    assert [ticket for ticket, _ in follower.take_answers()] == [4]


def test_late_index_serves_its_read(follower):
    follower.read(1)
    (first,) = follower.take(ReadIndex)
    follower.wait(SETTINGS.append_timeout_us * 2)  # the request is retried meanwhile
    follower.read(2)
    follower.receive(2, ReadIndexAnswer(first.id, 1, 2))
    assert follower.take_answers() == [(1, [])]
    second = follower.take(ReadIndex)[-1]
    follower.receive(2, ReadIndexAnswer(second.id, 1, 2))
    assert follower.take_answers() == [(2, [])]


def test_reads_wait_for_next_leader():
    server = Server()
    server.read(1)
    server.read(2)
    server.replica.cancel_read(2)
    assert server.take(ReadIndex) == []
    server.follow(3, term=1)
    server.turn()
    (question,) = server.take(ReadIndex)
    server.receive(3, ReadIndexAnswer(question.id, 1, 2))
    assert server.take_answers() == [(1, [])]


def test_reads_of_deposed_leader(leader):
    leader.read(1)
    newer = leader.term + 1
    other = entry(3, newer, write("other"))
    leader.receive(3, leader.append(3, other, term=newer, previous=(2, 1), commit=3))
    assert leader.take_answers() == []
    (question,) = leader.take(ReadIndex)
    leader.receive(3, ReadIndexAnswer(question.id, newer, 3))
    assert leader.take_answers() == [(1, [b"other"])]


def test_follower_becomes_reading_leader(follower):
    follower.read(1)
    follower.take(ReadIndex)
    follower.win_election()
    assert follower.take_answers() == []
    follower.acknowledge()
    assert follower.take_answers() == [(1, [])]


def test_unanswered_read_is_repeated(follower):
    follower.read(1)
    (question,) = follower.take(ReadIndex)
    follower.receive(2, ReadIndexAnswer(question.id, 1, None))
    assert follower.take_answers() == []
    follower.wait(SETTINGS.append_timeout_us)
    again = follower.take(ReadIndex)[-1]
    follower.receive(2, ReadIndexAnswer(again.id, 1, 2))
    assert follower.take_answers() == [(1, [])]


# ---------------------------------------------------------------------- snapshots of its own


def leading(**settings):
    server = Server(**settings)
    server.lead()
    return server


def do(server, word, seq):
    server.submit(write(word, seq=seq), first_ticket=seq)
    server.acknowledge()
    assert server.take_outcomes() == [Completed(seq, result(word.upper()))]


def test_requested_snapshot_replaces_log():
    server = leading(snapshots=ON_DEMAND)
    do(server, "a", 1)
    assert server.replica.take_snapshot_part(server.now) is None
    server.replica.request_snapshot()
    part = server.take_part()
    assert (part.metadata.index, part.metadata.term) == (3, 1)
    assert (part.is_first, part.is_last) == (True, True)
    assert part.sections == tuple(server.state.snapshot())
    assert server.raft.log_start.index == 0, "it is not durable yet"
    server.write_part(part)
    assert server.raft.snapshot == part.metadata
    assert server.raft.log_start.index == 3
    do(server, "b", 2)


def test_snapshot_when_disk_is_full():
    server = leading(snapshots=SnapshotSettings(max_raft_state=200))
    server.raft_state_bytes = 200
    do(server, "a", 1)
    assert server.replica.take_snapshot_part(server.now) is None
    server.raft_state_bytes = 201
    do(server, "b", 2)
    assert server.take_part().metadata.index == 4


def test_server_goes_on_during_snapshot():
    server = leading(snapshots=IN_PARTS)
    do(server, BIG, 1)
    do(server, BIG_TOO, 2)
    server.replica.request_snapshot()
    parts = [server.take_part()]
    do(server, "c", 3)
    server.read(1)
    server.acknowledge()
    assert [len(words) for _, words in server.take_answers()] == [3]
    while not parts[-1].is_last:
        server.write_part(parts[-1])
        parts.append(server.take_part())
        do(server, "d", 2 + len(parts))
    assert len(parts) >= 2
    assert server.raft.snapshot.index == 0
    server.write_part(parts[-1])
    assert server.raft.snapshot.index == 4
    assert server.raft.last_index > server.raft.log_start.index == 4
    # The snapshot has the state as of its beginning.
    state = _new_state()
    for part in parts:
        for section in part.sections:
            state.restore(section)
    assert state.is_restored
    assert (state.last_applied, state.query("all")) == (4, [BIG.encode(), BIG_TOO.encode()])


def test_snapshot_without_space_is_repeated():
    server = leading(snapshots=IN_PARTS)
    do(server, BIG, 1)
    do(server, BIG_TOO, 2)
    server.replica.request_snapshot()
    server.write_part(server.take_part())
    server.take_part()
    server.replica.snapshot_failed(server.now)
    assert server.replica.take_snapshot_part(server.now) is None
    assert server.replica.snapshot_deadline() == server.now + IN_PARTS.retry_us
    assert server.raft.log_start.index == 0
    do(server, "c", 3)
    server.now += IN_PARTS.retry_us
    part = server.take_part()
    assert (part.is_first, part.metadata.index) == (True, 5), "it has everything by then"


def test_freed_log_triggers_no_snapshot():
    """Under load, each snapshot was followed by another one at once.

    1. While a snapshot is taken, many more entries are applied.
    2. The snapshot is durable, but the write that shortens the log is still to come.
    3. So the disk reports the size of the old log, which is above its bound. Another snapshot
       seemed due, although the next write would have shortened the log.
    """
    server = leading(snapshots=SnapshotSettings(max_raft_state=100_000, part_bytes=1))
    server.raft_state_bytes = 120_000
    do(server, BIG, 1)
    do(server, BIG_TOO, 2)
    parts = [server.take_part()]
    do(server, BIG, 3)
    while not parts[-1].is_last:
        server.write_part(parts[-1])
        parts.append(server.take_part())
    server.replica.snapshot_written(StoredSnapshot(parts[-1].metadata, SNAPSHOT_SIZE), server.now)
    assert server.replica.take_snapshot_part(server.now) is None
    server.raft_state_bytes = 41_000
    server.turn()
    assert server.writes[-1].start == server.raft.log_start
    assert server.replica.take_snapshot_part(server.now) is None
    server.raft_state_bytes = 101_000
    do(server, BIG_TOO, 4)
    assert server.take_part().metadata.index == 6


def test_request_without_news():
    server = leading(snapshots=ON_DEMAND)
    server.replica.request_snapshot()
    server.write_part(server.take_part())
    server.replica.request_snapshot()
    assert server.replica.take_snapshot_part(server.now) is None
    assert server.replica.snapshot_deadline() is None
    do(server, "a", 1)
    assert server.replica.take_snapshot_part(server.now) is None, "that was before"


def test_request_during_a_snapshot():
    server = leading(snapshots=ON_DEMAND)
    server.replica.request_snapshot()
    part = server.take_part()
    do(server, "a", 1)
    server.replica.request_snapshot()
    server.write_part(part)
    assert server.raft.snapshot.index == 2
    server.write_part(server.take_part())
    assert server.raft.snapshot.index == 3


# ---------------------------------------------------------------------- a state from a snapshot


def restarted():
    """A server that starts with a snapshot of one word, and an entry after it."""
    snapshot = SnapshotMetadata(3, 1, 3, configuration_of([1, 2, 3]))
    entries = (entry(4, 1, write("b", seq=2)),)
    server = Server(durable=DurableState(1, None, snapshot, entries, snapshot_size=10))
    server.term = 1
    server.turn()
    return server


def test_start_restores_before_applying():
    server = restarted()
    assert server.replica.is_restoring
    server.receive(2, server.append(2, term=1, previous=(4, 1), commit=4))
    assert server.raft.commit_index == 4
    assert server.state.last_applied == 0
    snapshot = server.replica.take_restore()
    assert snapshot is not None
    assert snapshot.index == 3
    assert server.replica.take_restore() is None, "it is told once"
    (section,) = sections_of(3, "a")
    server.replica.restore(section, server.now)
    assert server.replica.restored_bytes == len(section)
    assert not server.replica.is_restoring
    server.turn()
    assert server.state.query("all") == [b"a", b"b"]


def test_restore_delays_reads_not_writes():
    server = restarted()
    server.receive(2, server.append(2, term=1, previous=(4, 1), commit=4))
    server.read(1)
    (question,) = server.take(ReadIndex)
    server.receive(2, ReadIndexAnswer(question.id, 1, 4))
    server.submit(write("c", seq=3), first_ticket=7)
    (forward,) = server.take(Forward)
    server.receive(2, ForwardAnswer(forward.id, 1, encode_results((result("C"),))))
    assert server.take_outcomes() == [told(7, result("C"))]
    assert server.take_answers() == []
    server.restore("a")
    assert server.take_answers() == [(1, [b"a", b"b"])]


def test_no_snapshot_during_restore():
    server = restarted()
    server.replica.request_snapshot()
    assert server.replica.take_snapshot_part(server.now) is None
    assert server.replica.snapshot_deadline() is None, "there is nothing to wake up for"
    server.restore("a")
    server.receive(2, server.append(2, term=1, previous=(4, 1), commit=4))
    assert server.take_part().metadata.index == 4


def test_invalid_section_is_an_error():
    server = restarted()
    assert server.replica.take_restore() is not None
    with pytest.raises(ValueError, match="section"):
        server.replica.restore(b"garbage", server.now)


def test_installed_snapshot_replaces_state(
    follower,
):
    follower.receive(
        2, follower.append(2, entry(3, 1, write("a")), term=1, previous=(2, 1), commit=3)
    )
    follower.read(1)
    (question,) = follower.take(ReadIndex)
    follower.receive(2, ReadIndexAnswer(question.id, 1, 5))
    installed(follower, 5)
    assert follower.replica.is_restoring
    assert follower.state.query("all") == [b"a"], "whoever needs no more is still served"
    assert follower.take_answers() == []
    follower.restore("a", "b", "c")
    assert follower.state.query("all") == [b"a", b"b", b"c"]
    assert follower.take_answers() == [(1, [b"a", b"b", b"c"])]
    following = entry(6, 1, write("d", seq=4))
    follower.receive(2, follower.append(2, following, term=1, previous=(5, 1), commit=6))
    assert follower.state.query("all") == [b"a", b"b", b"c", b"d"]


@pytest.mark.parametrize("holds_entries", [False, True])
def test_installed_snapshot_ends_own(holds_entries):
    """A replica that holds entries back for its own snapshot does not hold back the leader's."""
    follower = Server(snapshots=IN_PARTS, holds_entries=holds_entries)
    follower.follow(2, term=1)
    words = (entry(3, 1, write(BIG)), entry(4, 1, write(BIG_TOO, seq=2)))
    follower.receive(2, follower.append(2, *words, term=1, previous=(2, 1), commit=4))
    follower.replica.request_snapshot()
    part = follower.take_part()
    assert not part.is_last
    installed(follower, 5)
    assert follower.replica.is_restoring
    follower.write_part(part)  # it was being written when the leader's snapshot arrived
    assert follower.replica.take_snapshot_part(follower.now) is None
    follower.restore("a", "b", "c")
    assert follower.replica.take_snapshot_part(follower.now) is None
    assert follower.raft.snapshot.index == 5


def test_newer_snapshot_during_restore(
    follower,
):
    installed(follower, 4)
    snapshot = follower.replica.take_restore()
    assert snapshot is not None
    first, *_ = sections_of(4, BIG, BIG_TOO)
    follower.replica.restore(first, follower.now)
    assert follower.replica.is_restoring
    installed(follower, 5)
    assert follower.replica.restored_bytes == 0
    follower.restore("a", "b", "c")
    assert not follower.replica.is_restoring
    assert follower.state.query("all") == [b"a", b"b", b"c"]


def test_submission_covered_by_snapshot(
    leader,
):
    """A submission must not wait for ever for an index that a snapshot covers."""
    leader.submit(write("a"))
    leader.receive(3, leader.append(3, term=leader.term + 1, previous=(2, 1), commit=2))
    leader.term += 1
    installed_by_three = SnapshotMetadata(9, 1, 9, configuration_of([1, 2, 3]))
    leader.receive(3, InstallSnapshot(1, leader.term, installed_by_three, 10, 0, bytes(10)))
    leader.raft.chunk_written(leader.received.pop(), 10, leader.now)
    leader.turn()
    assert leader.take_outcomes() == [Interrupted(1)]
    leader.restore(*"bcdefgh")
    leader.submit(write("x", seq=8), first_ticket=2)
    (forward,) = leader.take(Forward)
    leader.receive(3, ForwardAnswer(forward.id, leader.term, encode_results((result("X"),))))
    assert leader.take_outcomes() == [told(2, result("X"))]


def test_follower_triggers_snapshot():
    server = leading(snapshots=ON_DEMAND)
    do(server, "a", 1)
    server.wait(SETTINGS.heartbeat_interval_us)
    request = server.take(AppendEntries)[-1]
    server.receive(2, SnapshotNeeded(request.id, server.term, 3))
    assert server.take_part().metadata.index == 3


def test_joining_server_takes_no_snapshot():
    """Found by a simulation with membership changes.

    1. A server was added to a cluster whose log held no configuration before that entry. 2. It
    received the log from the beginning, and took a snapshot before it got the entry that added it.
    3. That snapshot had no members.
    """
    server = Server(voters=0, snapshots=ON_DEMAND)
    server.follow(2, term=1)
    server.replica.request_snapshot()
    assert server.replica.take_snapshot_part(server.now) is None
    assert server.replica.snapshot_deadline() is None, "it does not wait for that"
    members = configuration_of([1, 2])
    added = Entry(3, 1, 3, EntryKind.CONFIGURATION, configuration=members)
    server.receive(2, server.append(2, added, term=1, previous=(2, 1), commit=3))
    server.replica.request_snapshot()
    assert server.take_part().metadata.configuration == members


# ---------------------------------------------------------------------- commit offers


def placed_write(follower):
    """Forwards a write that leader 2 appends at index 3. Returns the offer and the answer."""
    follower.submit(write("a"))
    (forward,) = follower.take(Forward)
    term = follower.term
    appended = follower.append(
        2, entry(3, term, write("a")), term=term, previous=(2, term), commit=2
    )
    follower.receive(2, ForwardPlaced(0, term, forward.id, 3), appended)
    assert follower.take_outcomes() == []
    return CommitOffer(0, term, 3), ForwardAnswer(forward.id, term, encode_results((result("A"),)))


@pytest.mark.parametrize("is_answer_first", [False, True])
def test_first_of_entry_and_answer_completes_a_forwarded_write(follower, is_answer_first):
    offer, answer = placed_write(follower)
    follower.receive(2, answer if is_answer_first else offer)
    assert follower.take_outcomes() == [Completed(1, result("A"), from_peer=is_answer_first)]
    follower.receive(2, offer if is_answer_first else answer)
    follower.wait(2 * SETTINGS.forward_timeout_us)
    assert follower.take_outcomes() == []


def test_other_entry_at_the_placed_index_does_not_complete_the_write(follower):
    placed_write(follower)
    old, new = follower.term, follower.term + 1
    other = entry(3, new, write("b"))
    follower.receive(3, follower.append(3, other, term=new, previous=(2, old), commit=3))
    assert follower.take_outcomes() == [Interrupted(1)]


def test_quarantined_follower_answers_only_with_the_leaders_results(follower):
    offer, answer = placed_write(follower)
    follower.replica.quarantine()
    follower.receive(2, offer)
    assert follower.take_outcomes() == []
    follower.receive(2, answer)
    assert follower.take_outcomes() == [Completed(1, result("A"), from_peer=True)]


@pytest.mark.parametrize("is_answer_late", [False, True])
def test_read_survives_an_offered_index_that_the_next_leader_lacks(follower, is_answer_late):
    old, new = follower.term, follower.term + 1
    follower.read(7)
    (request,) = follower.take(ReadIndex)
    messages = [
        (2, ReadIndexAnswer(request.id, old, 9)),
        (3, follower.append(3, no_op(3, new), term=new, previous=(2, old), commit=3)),
    ]
    for sender, message in reversed(messages) if is_answer_late else messages:
        follower.replica.receive(NodeId(sender), message, follower.now)
    follower.turn()
    (request,) = follower.take(ReadIndex)
    follower.receive(3, ReadIndexAnswer(request.id, new, 3))
    assert follower.take_answers() == [(7, [])]
