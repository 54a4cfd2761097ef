"""What the core does beyond Figure 2: Ongaro's dissertation, and docs/internals/raft.md.

All servers run production settings here, unless a test says otherwise.
"""

import msgspec
import pytest
from tests.raft.cluster import RaftCluster, Server, durable_state

from quorate.raft.configuration import NodeId
from quorate.raft.entry import ENTRY_HEADER_BYTES, Entry, EntryKind
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    Forward,
    ForwardAnswer,
    PreVote,
    PreVoteAnswer,
    ReadIndex,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
)
from quorate.raft.ready import ForwardAnswered, ForwardLost, ForwardRefused, ReadyRead
from quorate.raft.settings import Settings

PRODUCTION = Settings()
PLAIN = Settings(pre_vote=False, check_quorum=False, no_op=False)
TIMEOUT = PRODUCTION.election_timeout_us
HEARTBEAT = PRODUCTION.heartbeat_interval_us
RETRY = PRODUCTION.append_timeout_us


def heartbeat(term, *, request_id=1):
    """A request without entries, after no entry."""
    return AppendEntries(request_id, term, 0, 0, 0, ())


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
    )


def answer_all(server, *peers):
    """Lets these followers accept all requests of the leader, and those that follow."""
    for peer in peers:
        while requests := server.take(AppendEntries, to=peer):
            for request in requests:
                server.receive(peer, matched(request))


def led_by(server, leader, *, term=1):
    """Lets a server hear from its leader; returns the server."""
    server.receive(leader, heartbeat(term))
    server.take(AppendEntriesAnswer)
    return server


# ---------------------------------------------------------------------- §9.6: PreVote


def test_unanswered_server_keeps_its_term():
    """§9.6: "In the Pre-Vote algorithm, a candidate only increments its term if it first learns
    from a majority of the cluster that they would be willing to grant the candidate their votes".
    """
    server = Server(durable=durable_state(term=3, voted_for=2), settings=PRODUCTION)
    server.elapse(20 * TIMEOUT)
    assert server.raft.role_name == "pre-candidate"
    assert server.raft.current_term == 3
    assert (server.disk.state.term, server.disk.state.voted_for) == (3, 2)
    assert {question.term for question in server.take(PreVote)} == {4}
    assert server.take(RequestVote) == []


def test_majority_of_pre_votes():
    """§9.6, as above: only then the term grows."""
    server = Server(durable=durable_state(members=5, term=3), settings=PRODUCTION)
    server.time_out()
    two, three = server.take_one(PreVote, to=2), server.take_one(PreVote, to=3)
    server.receive(2, PreVoteAnswer(two.id, 3, vote_granted=True))
    server.receive(2, PreVoteAnswer(two.id, 3, vote_granted=True))
    assert server.raft.role_name == "pre-candidate"
    server.receive(3, PreVoteAnswer(three.id, 2, vote_granted=True))
    assert server.raft.role_name == "candidate"
    assert server.raft.current_term == 4
    assert server.disk.state.voted_for == 1


def test_server_that_may_not_stand():
    server = Server(settings=PRODUCTION)
    server.raft.allow_candidacy(is_allowed=False)
    server.elapse(10 * PRODUCTION.election_timeout_us)
    assert server.raft.role_name == "follower"
    assert server.sent == []
    server.receive(2, PreVote(1, 1, last_log_index=0, last_log_term=0))
    assert server.take_one(PreVoteAnswer, to=2).vote_granted
    server.raft.allow_candidacy(is_allowed=True)
    server.time_out()
    assert server.raft.role_name == "pre-candidate"


def test_server_that_abstains():
    """Our own rule: a server that may have lost its data first asks whether its cluster is new."""
    server = Server(settings=PRODUCTION)
    server.raft.abstain(is_abstaining=True)
    server.elapse(10 * PRODUCTION.election_timeout_us)
    assert server.raft.role_name == "follower"
    assert server.sent == []
    server.receive(2, PreVote(1, 1, last_log_index=0, last_log_term=0))
    assert not server.take_one(PreVoteAnswer, to=2).vote_granted
    server.receive(2, RequestVote(2, 1, last_log_index=0, last_log_term=0))
    assert not server.take_one(RequestVoteAnswer, to=2).vote_granted
    server.raft.abstain(is_abstaining=False)
    server.time_out()
    assert server.raft.role_name == "pre-candidate"


@pytest.mark.parametrize(
    ("last", "granted"), [((3, 2), True), ((2, 3), True), ((2, 2), False), ((9, 1), False)]
)
def test_pre_vote_needs_up_to_date_log(
    last,
    granted,
):
    """§9.6: "... (if the candidate's log is sufficiently up-to-date ...)"."""
    server = Server(durable=durable_state(term=3, log=(1, 2, 2)), settings=PRODUCTION)
    server.receive(2, PreVote(1, 4, last_log_index=last[0], last_log_term=last[1]))
    assert server.take_one(PreVoteAnswer, to=2).vote_granted == granted


def test_pre_vote_needs_newer_term():
    """A server that asks for an old term learns the current one, and asks again."""
    server = Server(durable=durable_state(term=3), settings=PRODUCTION)
    server.receive(2, PreVote(1, 3, last_log_index=9, last_log_term=2))
    answer = server.take_one(PreVoteAnswer, to=2)
    assert not answer.vote_granted
    asker = Server(2, durable=durable_state(term=2), settings=PRODUCTION)
    asker.time_out()
    asker.receive(1, PreVoteAnswer(asker.take_one(PreVote, to=1).id, answer.term, False))
    assert (asker.raft.role_name, asker.raft.current_term) == ("follower", 3)
    asker.time_out()
    assert asker.take_one(PreVote, to=1).term == 4


def test_no_pre_vote_with_a_leader():
    """§9.6: "... and the voters have not received heartbeats from a valid leader for at least a
    baseline election timeout".
    """
    server = led_by(Server(settings=PRODUCTION), 3)
    for waited, granted in [(0, False), (TIMEOUT - 1, False), (TIMEOUT, True)]:
        server.now = waited
        server.receive(2, PreVote(1, 2, last_log_index=0, last_log_term=0))
        assert server.take_one(PreVoteAnswer, to=2).vote_granted == granted


def test_a_leader_gives_no_pre_vote():
    """A leader hears a leader: itself. If it has lost its majority, it steps down (§6.2)."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    server.receive(2, PreVote(1, 9, last_log_index=9, last_log_term=9))
    assert not server.take_one(PreVoteAnswer, to=2).vote_granted
    assert server.raft.is_leader


def test_pre_vote_changes_nothing():
    """§9.6: a pre-vote is not a vote. Several servers may get it, and it changes no state."""
    server = Server(durable=durable_state(term=3), settings=PRODUCTION)
    deadline = server.raft.deadline()
    for sender in (2, 3):
        server.receive(sender, PreVote(1, 9, last_log_index=0, last_log_term=0))
        assert server.take_one(PreVoteAnswer, to=sender).vote_granted
    assert server.raft.deadline() == deadline
    assert (server.disk.state.term, server.disk.state.voted_for) == (3, None)


def test_voting_pre_candidate_gives_way():
    """Figure 2, Followers, for a pre-candidate: having granted a vote it waits for a result.

    The story: it used to keep collecting pre-votes, and then stood against the candidate that it
    had just voted for.
    """
    server = Server(durable=durable_state(term=3), settings=PRODUCTION)
    server.time_out()
    question = server.take_one(PreVote, to=3)
    server.receive(2, RequestVote(1, 3, last_log_index=0, last_log_term=0))
    assert server.take_one(RequestVoteAnswer, to=2).vote_granted
    server.receive(3, PreVoteAnswer(question.id, 3, vote_granted=True))
    assert (server.raft.role_name, server.raft.current_term) == ("follower", 3)
    deadline = server.raft.deadline()
    assert deadline is not None
    assert deadline >= server.now + TIMEOUT


def test_returning_server_disturbs_nobody():
    """§9.6: the problem was that a partitioned server's "larger term number will propagate to the
    rest of the cluster".
    """
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.isolate(3)
    cluster.run(10 * TIMEOUT)
    cluster.heal()
    cluster.run(5 * TIMEOUT)
    assert cluster[1].raft.is_leader
    assert [server.raft.current_term for server in cluster.up] == [1, 1, 1]


def test_server_with_higher_term_rejoins():
    """A known trap of CheckQuorum (etcd-io/etcd#5468): a candidate that lost touch after it had
    raised its term hears a leader of a lower term, and gets no votes. Its refusals must carry its
    term, so that the leader steps down once.
    """
    disks = {3: durable_state(term=9, voted_for=3)}
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks)
    cluster.isolate(3)
    cluster.elect(1)
    cluster.run(TIMEOUT)
    cluster.heal()
    cluster.run(10 * TIMEOUT)
    assert cluster.leader.raft.current_term >= 10
    assert {server.raft.leader for server in cluster.up} == {cluster.leader.me}
    assert cluster[3].terms == cluster[1].terms


@pytest.mark.long
@pytest.mark.parametrize(
    ("one", "two", "leader"),
    [
        pytest.param((5, (1, 5)), (1, (1,)), 1, id="etcd-io/etcd#8243: an old term and log"),
        pytest.param((9, (1,)), (2, (1, 2)), 2, id="etcd-io/etcd#8501: an old term, a newer log"),
    ],
)
@pytest.mark.parametrize("seed", range(5))
def test_pre_votes_between_terms(
    one,
    two,
    leader,
    seed,
):
    """Known traps of PreVote: the third server is dead, and the terms of the other two differ, so
    neither may ignore the messages of the other.
    """
    disks = {
        1: durable_state(term=one[0], log=one[1]),
        2: durable_state(term=two[0], log=two[1]),
    }
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks, seed=seed)
    cluster.crash(3)
    cluster.run(20 * TIMEOUT)
    assert cluster[leader].raft.is_leader
    assert cluster[1].terms == cluster[2].terms


# ---------------------------------------------------------------------- §6.2: CheckQuorum


def test_leader_without_majority_steps_down():
    """§6.2: "a leader in Raft steps down if an election timeout elapses without a successful
    round of heartbeats to a majority of its cluster".
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    server.elapse(TIMEOUT - 1)
    assert server.raft.is_leader
    server.elapse(HEARTBEAT)
    assert server.raft.role_name == "follower"
    assert server.propose() is None


def test_a_majority_is_enough_to_go_on():
    """§6.2: "... to a majority of its cluster": two of the five may be dead."""
    server = Server(durable=durable_state(members=5), settings=PRODUCTION)
    server.win_election()
    for _ in range(30):
        answer_all(server, 2, 3)
        server.elapse(HEARTBEAT)
    assert server.raft.is_leader
    for _ in range(10):
        answer_all(server, 2)
        server.elapse(HEARTBEAT)
    assert not server.raft.is_leader


def test_deaf_leader_steps_down():
    """An asymmetric partition: the leader's messages keep the others from standing."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.cut |= {(2, 1), (3, 1)}
    cluster.run(5 * TIMEOUT)
    assert cluster.leader.me in (2, 3)
    assert not cluster[1].raft.is_leader


def test_single_leader_stays():
    """A cluster of one has its majority always, and no timers."""
    server = Server(durable=durable_state(members=1), settings=PRODUCTION)
    server.win_election()
    assert server.raft.deadline() is None
    server.now += 100 * TIMEOUT
    server.wake()
    assert server.raft.is_leader
    server.propose(b"x")
    server.read(7)
    assert [entry.kind for entry in server.committed] == [EntryKind.NO_OP, EntryKind.DATA]
    assert server.reads == [ReadyRead(7, 2)]


# ---------------------------------------------------------------------- §4.2.3: votes disregarded


def test_vote_is_disregarded_with_a_leader():
    """§4.2.3: "if a server receives a RequestVote request within the minimum election timeout of
    hearing from a current leader, it does not update its term or grant its vote".
    """
    server = led_by(Server(settings=PRODUCTION), 3)
    server.now = TIMEOUT - 1
    server.receive(2, RequestVote(1, 9, last_log_index=9, last_log_term=9))
    answer = server.take_one(RequestVoteAnswer, to=2)
    assert (answer.vote_granted, answer.term) == (False, 1)
    assert (server.raft.current_term, server.raft.leader) == (1, 3)
    server.now = TIMEOUT
    server.receive(2, RequestVote(2, 9, last_log_index=9, last_log_term=9))
    assert server.take_one(RequestVoteAnswer, to=2).vote_granted
    assert server.raft.current_term == 9


def test_a_leader_disregards_votes():
    """§4.2.3: so a server that does not hear the leader cannot depose it."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    server.receive(2, RequestVote(1, 9, last_log_index=9, last_log_term=9))
    assert not server.take_one(RequestVoteAnswer, to=2).vote_granted
    assert (server.raft.is_leader, server.raft.current_term) == (True, 1)


def test_plain_raft_disregards_no_vote():
    """Without CheckQuorum the rule is off. A leader without a majority would stay for ever."""
    server = led_by(Server(settings=PLAIN), 3)
    server.receive(2, RequestVote(1, 9, last_log_index=9, last_log_term=9))
    assert server.take_one(RequestVoteAnswer, to=2).vote_granted


# ---------------------------------------------------------------------- §6.4: reads at the leader


def test_reads_wait_for_entry_of_term():
    """§6.4, 1: "If the leader has not yet marked an entry from its current term committed, it
    waits until it has done so."
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    no_op = server.take_one(AppendEntries, to=2)
    server.read(5)
    server.elapse(HEARTBEAT)
    server.receive(2, matched(server.take(AppendEntries, to=2)[-1]))
    assert server.reads == []
    server.receive(2, matched(no_op))
    answer_all(server, 2, 3)
    assert server.reads == [ReadyRead(5, 1)]


def test_read_uses_commit_index_of_round():
    """§6.4, 2: "The leader saves its current commit index in a local variable readIndex." """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.read(5)
    confirmation = server.take_one(AppendEntries, to=2)
    server.propose(b"later")
    answer_all(server, 3)
    assert server.raft.commit_index == 2
    assert server.reads == [ReadyRead(5, 1)]
    server.receive(2, matched(confirmation))
    assert len(server.reads) == 1


def test_older_answers_confirm_nothing():
    """§6.4, 3: "It issues a *new* round of heartbeats and waits for their acknowledgments from a
    majority of the cluster." An answer may have been under way since before a new leader came.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.elapse(HEARTBEAT)
    older = {peer: server.take_one(AppendEntries, to=peer) for peer in (2, 3)}
    server.read(5)
    for peer in (2, 3):
        server.receive(peer, matched(older[peer]))
    assert server.reads == []
    answer_all(server, 2)
    assert server.reads == [ReadyRead(5, 1)]


def test_a_minority_confirms_nothing():
    """§6.4, 3: "... from a majority of the cluster"."""
    server = Server(durable=durable_state(members=5), settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3, 4, 5)
    server.read(5)
    answer_all(server, 2)
    answer_all(server, 2)
    assert server.reads == []
    answer_all(server, 3)
    assert server.reads == [ReadyRead(5, 1)]


def test_one_round_for_all_waiting_reads():
    """§6.4: the leader "can use a single round of heartbeats for any number of read-only queries
    that it has accumulated". Those that come during a round have the next.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    for ticket in range(100):
        server.raft.read(ticket, server.now)
    server.settle()
    first_round = server.take_one(AppendEntries, to=2)
    server.take(AppendEntries, to=3)
    server.read(100)
    server.read(101)
    assert server.sent == [], "the next round begins when this one is over"
    server.receive(2, matched(first_round))
    assert [read.ticket for read in server.reads] == list(range(100))
    answer_all(server, 2)
    assert [read.ticket for read in server.reads] == list(range(102))


def test_entries_confirm_a_round():
    """Any AppendEntries of the round can confirm the leader. None is sent only for the reads if
    there are entries to send anyway.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.raft.read(5, server.now)
    server.raft.propose(b"x", server.now)
    server.settle()
    request = server.take_one(AppendEntries, to=2)
    assert len(request.entries) == 1
    refusal = AppendEntriesAnswer(
        request.id, 1, success=False, match_index=0, conflict_index=2, conflict_term=0
    )
    server.receive(2, refusal)
    assert server.reads == [ReadyRead(5, 1)]


def test_silent_follower_is_not_asked():
    """The next heartbeat goes to it anyway, and its answer counts like any other."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    for _ in range(3):
        server.elapse(HEARTBEAT)
        answer_all(server, 2)
    server.take(AppendEntries, to=3)
    server.read(5)
    server.take_one(AppendEntries, to=2)
    assert server.take(AppendEntries, to=3) == []
    server.elapse(HEARTBEAT)
    answer_all(server, 3)
    assert server.reads == [ReadyRead(5, 1)]


def test_only_a_majority_is_asked():
    """In §6.4 the leader asks all followers. Here it asks only as many as a majority needs, those
    that answer fastest, and the others if that takes long.
    """
    server = Server(durable=durable_state(members=5), settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3, 4, 5)
    server.elapse(HEARTBEAT)
    answer_all(server, 2, 4)
    server.elapse(1)
    answer_all(server, 3, 5)
    server.read(5)
    assert {envelope.to for envelope in server.sent} == {2, 4}
    assert server.raft.deadline() == server.now + HEARTBEAT // 10
    answer_all(server, 4)
    server.elapse(HEARTBEAT // 10 - 1)
    assert {envelope.to for envelope in server.sent} == {2}
    server.elapse(1)
    assert {envelope.to for envelope in server.sent} == {2, 3, 5}
    deadline = server.raft.deadline()
    assert deadline is not None
    assert deadline > server.now, "once in each round"
    answer_all(server, 5)
    assert server.reads == [ReadyRead(5, 1)]


def test_cut_off_follower_is_not_asked():
    """When a link is lost, another follower is asked instead, in the same round."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.read(5)
    server.take_one(AppendEntries, to=2)
    assert server.sent == []
    server.raft.link_changed(NodeId(2), up=False, now=server.now)
    server.settle()
    answer_all(server, 3)
    assert server.reads == [ReadyRead(5, 1)]


def test_later_heartbeats_confirm_a_round():
    """The answer to any request since the beginning of the round confirms it. Answers to earlier
    requests do not, however late they arrive.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.elapse(HEARTBEAT)
    before_the_round = server.take_one(AppendEntries, to=2)
    server.read(5)
    server.take(AppendEntries)
    server.elapse(HEARTBEAT)
    server.receive(2, matched(before_the_round))
    assert server.reads == []
    answer_all(server, 2)
    assert server.reads == [ReadyRead(5, 1)]


def test_no_round_survives_a_pause():
    """The answers arrived while the process was stopped. Another server may lead by now, so the
    read has to be confirmed by the present leader.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.read(5)
    confirmation = server.take_one(AppendEntries, to=2)
    server.now += 10 * TIMEOUT
    server.receive(2, matched(confirmation))
    assert server.reads == []
    server.receive(3, heartbeat(2))
    question = server.take_one(ReadIndex, to=3)
    server.receive(3, ReadIndexAnswer(question.id, 2, 8))
    assert server.reads == [ReadyRead(5, 8)]


def test_round_ends_with_the_term():
    """Answers to requests of an earlier term do not confirm a round."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.read(5)
    confirmation = server.take_one(AppendEntries, to=2)
    server.receive(3, heartbeat(2))
    server.win_election()
    assert server.raft.current_term == 3
    server.receive(2, matched(confirmation))
    assert server.reads == []
    answer_all(server, 2)
    assert server.reads == [ReadyRead(5, 2)]


# ---------------------------------------------------------------------- §6.4: reads at a follower


def test_follower_requests_read_index():
    """§6.4: a follower "could issue a request to the leader that just asked for a current
    readIndex (the leader would execute steps 1-3 above)".
    """
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.propose(1)
    cluster.deliver()
    cluster.read(3, 5)
    cluster.deliver(lambda packet: isinstance(packet.message, ReadIndex))
    assert cluster[3].reads == []
    cluster.deliver()
    assert cluster[3].reads == [ReadyRead(5, 2)]


def test_request_confirms_the_leader():
    """A follower's ReadIndex is sent after its reads began, and shows that the follower has voted
    in no newer term. So it confirms the leader, together with which it is a majority of three
    voters, but not of five.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.receive(2, ReadIndex(9, 1))
    assert server.take_one(ReadIndexAnswer, to=2).read_index == 1
    assert {envelope.to for envelope in server.sent} == {2}, "nobody else is asked"

    one_of_five = Server(durable=durable_state(members=5), settings=PRODUCTION)
    one_of_five.win_election()
    answer_all(one_of_five, 2, 3, 4, 5)
    one_of_five.receive(2, ReadIndex(9, 1))
    assert one_of_five.take(ReadIndexAnswer) == []
    answer_all(one_of_five, 2, 3)
    assert one_of_five.take_one(ReadIndexAnswer, to=2).read_index == 1


def test_reading_follower_learns_commit_index():
    """A follower serves a read when it has applied the read index. So the leader sends it the
    commit index as soon as its log reaches that, instead of with the next entries or heartbeat.
    """
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.propose(b"x")
    answer_all(server, 3)
    entry = server.take_one(AppendEntries, to=2)
    server.receive(2, ReadIndex(9, 1))
    assert server.take_one(ReadIndexAnswer, to=2).read_index == 2
    assert server.sent == [], "nothing would be taken over yet"
    server.raft.receive(NodeId(2), matched(entry), server.now)
    assert server.raft.has_ready
    server.settle()
    assert server.take_one(AppendEntries, to=2).leader_commit == 2
    server.receive(2, ReadIndex(10, 1))
    server.take_one(ReadIndexAnswer, to=2)
    assert server.sent == [], "once is enough"
    server.raft.link_changed(NodeId(2), up=True, now=server.now)
    server.settle()
    assert server.take_one(AppendEntries, to=2).leader_commit == 2, "it may have been lost"


def test_entries_tell_commit_index():
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.propose(b"x")
    answer_all(server, 2, 3)
    server.propose(b"y")
    server.take(AppendEntries)
    server.receive(3, ReadIndex(9, 1))
    assert server.take_one(ReadIndexAnswer, to=3).read_index == 2
    assert server.sent == []


def test_newcomer_confirms_nothing():
    """The request may be from an earlier server with the same id and other data."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2)
    server.receive(3, ReadIndex(9, 1))
    assert server.take(ReadIndexAnswer) == []
    answer_all(server, 2)
    assert server.take_one(ReadIndexAnswer, to=3).read_index == 1


def test_a_stranger_confirms_nothing():
    """Only voters count, because a new leader may have been elected without the others."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.receive(4, ReadIndex(9, 1))
    assert server.take(ReadIndexAnswer) == []
    answer_all(server, 2)
    assert server.take_one(ReadIndexAnswer, to=4).read_index == 1


def test_reads_share_a_request():
    """§6.4: "... for any number of accumulated read-only queries". A read that came after the
    request was sent may have to see what was committed since, so it needs another.
    """
    server = led_by(Server(settings=PRODUCTION), 3)
    server.raft.read(1, server.now)
    server.raft.read(2, server.now)
    server.settle()
    first = server.take_one(ReadIndex, to=3)
    server.read(3)
    assert server.take(ReadIndex) == []
    server.receive(3, ReadIndexAnswer(first.id, 1, 10))
    assert server.reads == [ReadyRead(1, 10), ReadyRead(2, 10)]
    second = server.take_one(ReadIndex, to=3)
    server.receive(3, ReadIndexAnswer(first.id, 1, 10))
    server.receive(3, ReadIndexAnswer(second.id, 1, 12))
    assert server.reads[2:] == [ReadyRead(3, 12)]


def test_late_read_index_covers_no_later_read():
    """A retry covers only the same reads, since its answer may be that of the first attempt."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.read(1)
    first = server.take_one(ReadIndex)
    server.read(2)
    server.elapse(RETRY)
    assert server.take_one(ReadIndex) == first
    server.receive(3, ReadIndexAnswer(first.id, 1, 10))
    second = server.take_one(ReadIndex)
    server.receive(3, ReadIndexAnswer(first.id, 1, 11))
    assert server.reads == [ReadyRead(1, 10)]
    server.receive(3, ReadIndexAnswer(second.id, 1, 12))
    assert server.reads == [ReadyRead(1, 10), ReadyRead(2, 12)]


def test_follower_gives_no_read_index():
    """A server that does not lead answers without an index, and the asking server tries again."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.receive(2, ReadIndex(9, 1))
    assert server.take_one(ReadIndexAnswer, to=2).read_index is None
    server.read(1)
    question = server.take_one(ReadIndex, to=3)
    server.receive(3, ReadIndexAnswer(question.id, 1, None))
    assert server.reads == []
    server.elapse(RETRY)
    assert server.take_one(ReadIndex, to=3) == question


def test_deposed_leader_drops_remote_reads():
    """It tells their servers at once, and they ask the new leader."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    server.receive(2, ReadIndex(9, 1))
    assert server.take(ReadIndexAnswer) == []
    server.receive(3, heartbeat(2))
    answer = server.take_one(ReadIndexAnswer, to=2)
    assert (answer.id, answer.read_index) == (9, None)


def test_reads_go_to_new_leader():
    """Reads do not wait for the answer of a leader that was replaced."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.read(1)
    server.take_one(ReadIndex, to=3)
    server.receive(2, heartbeat(2))
    question = server.take_one(ReadIndex, to=2)
    server.receive(2, ReadIndexAnswer(question.id, 2, 4))
    assert server.reads == [ReadyRead(1, 4)]


def test_reads_wait_for_a_leader():
    """Reads wait during an election. A server that is elected serves its own."""
    server = Server(settings=PRODUCTION)
    server.read(1)
    assert server.sent == []
    server.win_election()
    answer_all(server, 2, 3)
    assert server.reads == [ReadyRead(1, 1)]


def test_waiting_reads_do_not_spin():
    """A deadline lies in the future once `wake` has been called.

    The story: a follower's read was under way when its leader died. The timer to ask again stayed
    due although there was no leader to ask, so the driver called `wake` again and again: a busy
    loop in production, an endless one in virtual time.
    """
    server = led_by(Server(settings=PRODUCTION), 3)
    server.read(1)
    for _ in range(50):
        deadline = server.raft.deadline()
        assert deadline is not None
        assert deadline > server.now
        server.now = deadline
        server.wake()
    assert server.raft.role_name == "pre-candidate"
    server.receive(2, heartbeat(2))
    assert len(server.take(ReadIndex, to=2)) == 1


# ---------------------------------------------------------------------- §10.2.2: pipelining


SMALL = Settings(max_appends_in_flight=3, max_append_bytes=3 * (ENTRY_HEADER_BYTES + 3))


def small_leader():
    """A leader of three servers with equal logs."""
    server = Server(settings=SMALL)
    server.win_election()
    answer_all(server, 2, 3)
    return server


def test_entries_are_pipelined():
    """§10.2.2: "the leader treats the next index for each follower optimistically; it updates the
    next index to send immediately after sending the previous entry".
    """
    server = small_leader()
    for _ in range(3):
        server.propose(b"x")
    requests = server.take(AppendEntries, to=2)
    assert [request.prev_log_index for request in requests] == [1, 2, 3]


def test_window_limits_requests():
    """A limit of ours: `max_appends_in_flight`. What waits goes out as one batch (§10.2.2)."""
    server = small_leader()
    for _ in range(6):
        server.propose(b"x")
    in_flight = server.take(AppendEntries, to=2)
    assert len(in_flight) == 3
    server.receive(2, matched(in_flight[0]))
    assert [entry.index for entry in server.take_one(AppendEntries, to=2).entries] == [5, 6, 7]


def test_append_size_is_bounded():
    """A limit of ours: `max_append_bytes`."""
    server = small_leader()
    for size in (4, 5, 100, 500, 1):
        server.raft.propose(b"x" * size, server.now)
    server.settle()
    sizes = [
        [len(entry.data) for entry in request.entries]
        for request in server.take(AppendEntries, to=2)
    ]
    assert sizes == [[4, 5], [100], [500]]


def test_heartbeats_bypass_the_window():
    """A follower with a slow disk must not conclude that its leader is dead."""
    server = small_leader()
    for _ in range(4):
        server.propose(b"x")
    assert len(server.take(AppendEntries, to=2)) == 3
    server.elapse(HEARTBEAT)
    request = server.take_one(AppendEntries, to=2)
    assert request.entries == ()
    assert request.prev_log_index == 1, "from where the logs are known to match"


def test_timeout_returns_to_match():
    """§10.2.2: "If an RPC times out, the leader must decrement its next index back to its
    original value to retry."
    """
    server = small_leader()
    for _ in range(3):
        server.propose(b"x")
    answered, *_ = server.take(AppendEntries, to=2)
    server.receive(2, matched(answered))
    server.elapse(RETRY)
    retries = [request for request in server.take(AppendEntries, to=2) if request.entries]
    assert [(request.prev_log_index, len(request.entries)) for request in retries] == [(2, 2)]


def test_requests_in_any_order():
    """§10.2.2: "The AppendEntries consistency check guarantees that pipelining is safe; in fact,
    the leader can safely send entries in any order."
    """
    cluster = RaftCluster(3, settings=SMALL)
    cluster.elect(1)
    for _ in range(3):
        cluster.propose(1)
    cluster.network.reverse()
    cluster.deliver()
    assert cluster[1].raft.commit_index == 4
    assert [server.terms for server in cluster.up] == [[1] * 4] * 3


def test_late_success_counts():
    """Entries that a follower has made durable in this term stay durable, so a late answer still
    counts.
    """
    server = small_leader()
    server.propose(b"x")
    request = server.take_one(AppendEntries, to=2)
    server.elapse(RETRY)
    server.take(AppendEntries)
    server.receive(2, matched(request))
    assert server.raft.commit_index == 2


def test_late_refusal_is_ignored():
    """It describes an earlier state of the log. The answer to the newer request counts."""
    server = small_leader()
    server.propose(b"x")
    request = server.take_one(AppendEntries, to=2)
    server.elapse(RETRY)
    retry = server.take(AppendEntries, to=2)[-1]
    refusal = AppendEntriesAnswer(
        request.id, 1, success=False, match_index=0, conflict_index=1, conflict_term=0
    )
    server.receive(2, refusal)
    assert server.take(AppendEntries, to=2) == []
    server.receive(2, matched(retry))
    assert server.raft.commit_index == 2


def test_slow_follower_delays_nobody():
    """Each follower has a window of its own."""
    cluster = RaftCluster(3, settings=SMALL)
    cluster.elect(1)
    for _ in range(20):
        cluster.propose(1)
        cluster.deliver(lambda packet: 3 not in (packet.sender, packet.to))
    assert cluster[1].raft.commit_index == 21
    assert sum(isinstance(packet.message, AppendEntries) for packet in cluster.network) == 3


# ---------------------------------------------------------------------- §10.2.1: the leader's disk


def test_leader_sends_before_writing():
    """§10.2.1: "The leader can write to its disk in parallel with replicating to the followers
    and them writing to their disks".
    """
    server = Server(settings=PRODUCTION, slow_disk=True)
    server.win_election()
    assert server.disk.pending is not None
    assert [entry.kind for entry in server.disk.pending.entries] == [EntryKind.NO_OP]
    assert len(server.take_one(AppendEntries, to=2).entries) == 1


def test_leader_counts_durable_entries():
    """§10.2.1: "the leader uses its own match index to indicate the latest entry to have been
    durably written to its disk".
    """
    server = Server(settings=PRODUCTION, slow_disk=True)
    server.win_election()
    answer_all(server, 2)
    assert server.raft.commit_index == 0
    server.complete_write()
    assert server.raft.commit_index == 1


def test_followers_may_commit_first():
    """§10.2.1: "The leader may even commit an entry before it has been written to its own disk,
    if a majority of followers have written it to their disks; this is still safe."
    """
    server = Server(settings=PRODUCTION, slow_disk=True)
    server.win_election()
    answer_all(server, 2, 3)
    assert server.raft.commit_index == 1
    assert server.raft.durable_index == 0
    assert [entry.kind for entry in server.committed] == [EntryKind.NO_OP]
    assert server.disk.state.entries == ()


def test_committed_entry_survives_leader_crash():
    """§10.2.1: "this is still safe"."""
    cluster = RaftCluster(3, settings=PRODUCTION, slow_disks=True)
    cluster.advance(TIMEOUT)
    cluster.time_out(1)
    for _ in range(6):
        cluster.deliver()
        for server in cluster.up:
            if server.me != 1 or not server.raft.is_leader:
                server.complete_writes()
        cluster.collect()
    committed = list(cluster[1].committed)
    assert committed
    assert cluster[1].disk.state.entries == ()
    cluster.crash(1)
    for server in cluster.up:
        server.slow_disk = False
    cluster.run(10 * TIMEOUT)
    assert cluster.leader.committed[: len(committed)] == committed


def test_changes_gather_during_a_write():
    """§10.2.2, batching: at most one write is on its way."""
    server = Server(settings=PRODUCTION, slow_disk=True)
    server.win_election()
    for _ in range(5):
        server.propose(b"x")
    first = server.disk.pending
    assert first is not None
    assert [entry.index for entry in first.entries] == [1]
    server.complete_write()
    assert server.disk.pending is not None
    assert [entry.index for entry in server.disk.pending.entries] == [2, 3, 4, 5, 6]
    assert server.disk.pending.number == first.number + 1


def test_old_write_and_replaced_entries():
    """Writes are numbered, because index and term are not enough (etcd's ABA problem):

    1. The leader of term 1 sends entries 2 and 3; the write is on its way.
    2. The leader of term 2 replaces them; nothing of it is written yet.
    3. The first write completes. Its entries are replaced, so they must not count as durable.
    """
    server = Server(durable=durable_state(log=(1,)), slow_disk=True)
    old = tuple(Entry(index, 1, 0, EntryKind.DATA, b"old") for index in (2, 3))
    new = tuple(Entry(index, 2, 0, EntryKind.DATA, b"new") for index in (2, 3))
    server.receive(2, AppendEntries(1, 1, 1, 1, 0, old))
    server.receive(3, AppendEntries(2, 2, 1, 1, 0, new))
    server.complete_write()
    assert server.raft.durable_index == 1
    assert server.take(AppendEntriesAnswer) == []
    server.complete_write()
    assert server.raft.durable_index == 3
    assert server.take_one(AppendEntriesAnswer, to=3).match_index == 3
    assert server.disk.state.entries[1:] == new


def test_promise_of_old_term_is_dropped():
    """An answer that still waits for a write when a new term begins is dropped like a lost message.
    The entries that it confirms may be replaced, and its receiver would ignore it.
    """
    server = Server(slow_disk=True)
    server.receive(2, RequestVote(1, 1, last_log_index=0, last_log_term=0))
    server.receive(3, RequestVote(2, 2, last_log_index=0, last_log_term=0))
    server.complete_writes()
    assert server.take(RequestVoteAnswer, to=2) == []
    assert server.take_one(RequestVoteAnswer, to=3).vote_granted


# ---------------------------------------------------------------------- our own: candidates


def test_votes_follow_durable_own_vote():
    """Otherwise a candidate could win, crash, and vote in the same term again."""
    server = Server(slow_disk=True)
    server.time_out()
    assert server.raft.role_name == "candidate"
    assert server.take(RequestVote) == []
    server.complete_write()
    assert (server.disk.state.term, server.disk.state.voted_for) == (1, 1)
    assert len(server.take(RequestVote)) == 2


def test_single_server_leads_when_durable():
    """Its own vote is a majority, but a vote counts only when it is durable."""
    server = Server(durable=durable_state(members=1), settings=PRODUCTION, slow_disk=True)
    server.time_out()
    assert server.raft.role_name == "candidate"
    server.complete_write()
    assert server.raft.is_leader
    assert server.raft.commit_index == 0
    server.complete_write()
    assert server.raft.commit_index == 1


def test_older_write_confirms_no_newer_vote():
    """The disk is slower than the election timeout, so the vote of term 1 becomes durable when
    the candidate is in term 2 already.
    """
    server = Server(durable=durable_state(members=1), settings=PLAIN, slow_disk=True)
    server.time_out()
    server.time_out()
    assert server.raft.current_term == 2
    server.complete_write()
    assert server.raft.role_name == "candidate"
    server.complete_write()
    assert server.raft.is_leader


# ---------------------------------------------------------------------- our own: pauses


def test_paused_leader_steps_down():
    """Messages that arrived during the pause are outdated."""
    for attempt in range(3):
        server = Server(settings=PRODUCTION)
        server.win_election()
        answer_all(server, 2, 3)
        server.propose(b"x")
        request = server.take_one(AppendEntries, to=2)
        server.now += TIMEOUT + 1
        match attempt:
            case 0:
                server.receive(2, matched(request))
                assert server.raft.commit_index == 1
            case 1:
                assert server.propose(b"y") is None
            case _:
                server.receive(2, ReadIndex(9, 1))
                assert server.take_one(ReadIndexAnswer, to=2).read_index is None
        assert server.raft.role_name == "follower"


def test_busy_leader_goes_on():
    """Only pauses beyond the election timeout count. Before that no other server can be elected."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    server.propose(b"x")
    request = server.take_one(AppendEntries, to=2)
    server.now += TIMEOUT
    server.receive(2, matched(request))
    assert server.raft.is_leader
    assert server.raft.commit_index == 2


def test_plain_raft_knows_no_pauses():
    """The rule is part of CheckQuorum."""
    server = Server(settings=PLAIN)
    server.win_election()
    server.now += 10 * TIMEOUT
    assert server.propose(b"x") is not None


def test_paused_follower_listens_first():
    """Heartbeats of its leader may have arrived during the pause."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.now += 10 * TIMEOUT
    server.wake()
    assert server.raft.role_name == "follower"
    assert server.sent == []
    server.time_out()
    assert server.raft.role_name == "pre-candidate"


@pytest.mark.parametrize("role", ["pre-candidate", "candidate"])
def test_paused_candidate_ignores_old_votes(role):
    """It becomes a follower first, too.

    The story: a pre-candidate was stopped for minutes. Then it counted the pre-votes that it had
    got before, raised its term, and so deposed a leader that was elected long ago.
    """
    server = Server(settings=PRODUCTION)
    server.time_out()
    question = server.take_one(PreVote, to=2)
    grant = PreVoteAnswer(question.id, 0, vote_granted=True)
    if role == "candidate":
        server.receive(2, grant)
        request = server.take_one(RequestVote, to=2)
        grant = RequestVoteAnswer(request.id, request.term, vote_granted=True)
    assert server.raft.role_name == role
    term = server.raft.current_term
    server.now += 10 * TIMEOUT
    server.receive(2, grant)
    assert (server.raft.role_name, server.raft.current_term) == ("follower", term)


# ---------------------------------------------------------------------- our own: links


def test_lost_link_brings_election_forward():
    """A lost link suggests that the leader died."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.raft.link_changed(NodeId(3), up=False, now=server.now)
    server.elapse(HEARTBEAT)
    assert server.raft.role_name == "pre-candidate"


def test_lost_link_allows_pre_votes():
    """It no longer hears the leader, so the first server that asks gets its pre-vote."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.raft.link_changed(NodeId(3), up=False, now=server.now)
    server.receive(2, PreVote(1, 2, last_log_index=0, last_log_term=0))
    assert server.take_one(PreVoteAnswer, to=2).vote_granted


@pytest.mark.parametrize(("peer", "up"), [(2, False), (3, True)])
def test_no_other_news_of_a_link_does(
    peer,
    up,
):
    server = led_by(Server(settings=PRODUCTION), 3)
    before = server.raft.deadline()
    server.raft.link_changed(NodeId(peer), up=up, now=server.now)
    assert server.raft.deadline() == before


def test_failed_link_alone_deposes_nobody():
    """The other servers still hear the leader, and refuse their pre-votes."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster[2].raft.link_changed(NodeId(1), up=False, now=cluster[2].now)
    cluster.run(5 * TIMEOUT)
    assert cluster[1].raft.is_leader
    assert {server.raft.current_term for server in cluster.up} == {1}
    assert {server.raft.leader for server in cluster.up} == {1}


def test_leader_death_with_all_links():
    """The next leader is elected well within the election timeout."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.crash(1)
    for node in (2, 3):
        cluster[node].raft.link_changed(NodeId(1), up=False, now=cluster[node].now)
    cluster.run(TIMEOUT // 2)
    assert cluster.leader.me in (2, 3)


def test_new_link_repeats_at_once():
    """Requests in flight on the old link are lost."""
    server = Server(settings=PRODUCTION)
    server.win_election()
    answer_all(server, 2, 3)
    entry = server.propose(b"x")
    server.take(AppendEntries)
    server.raft.link_changed(NodeId(2), up=True, now=server.now)
    server.settle()
    assert server.take_one(AppendEntries, to=2).entries == (entry,)
    assert server.take(AppendEntries, to=3) == []


# ---------------------------------------------------------------------- our own: cluster time


def test_entries_have_time_since_election():
    """Cluster time: the last stamp in the log plus the monotonic time since the election."""
    server = Server(durable=durable_state(log=(1,), time_ms=7000), now=123_456_789)
    server.win_election()
    first = server.propose()
    server.now += 2_500
    second = server.propose()
    server.now += 40_000
    third = server.propose()
    assert first is not None
    assert second is not None
    assert third is not None
    assert [entry.time_ms for entry in (first, second, third)] == [7000, 7002, 7042]


def test_cluster_time_continues_from_snapshot():
    """A snapshot holds the cluster time of the last entry that it covers."""
    server = Server(durable=durable_state(snapshot=(10, 1), time_ms=7000))
    server.win_election()
    entry = server.propose()
    assert entry is not None
    assert entry.time_ms == 7000


def test_cluster_time_never_goes_back():
    """It does not depend on the servers' own clocks, which differ here."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    for node in (1, 2, 3, 1):
        cluster.elect(node)
        cluster.propose(node)
        cluster.deliver()
        cluster.advance(HEARTBEAT)
        cluster.propose(node)
        cluster.deliver()
        cluster.crash(node)
        cluster.advance(3_600_000_000)
        cluster.restart(node)
    stamps = [entry.time_ms for entry in cluster[1].disk.state.entries]
    assert stamps == sorted(stamps)
    assert len(stamps) == 12
    assert stamps[-1] == 4 * HEARTBEAT // 1000


# ---------------------------------------------------------------------- our own: forwarding


def test_forwarded_proposal_is_answered():
    """Servers never talk past Raft: a proposal of a follower's client goes to the leader."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)
    cluster.run(HEARTBEAT)
    assert cluster[3].raft.forward(8, b"please", cluster[3].now)
    cluster[3].settle()
    cluster.collect()
    cluster.deliver()
    (proposal,) = cluster[1].forwarded
    assert (proposal.origin, proposal.data) == (3, b"please")
    cluster[1].raft.answer_forward(proposal, b"done")
    cluster[1].settle()
    cluster.collect()
    cluster.deliver()
    assert cluster[3].forward_outcomes == [ForwardAnswered(8, b"done")]


def test_without_leader_nothing_is_forwarded():
    server = Server(settings=PRODUCTION)
    assert not server.raft.forward(8, b"please", server.now)
    server.win_election()
    assert not server.raft.forward(8, b"please", server.now)
    server.settle()
    assert server.take(Forward) == []


def test_forwarding_off_requests_nothing():
    server = led_by(Server(settings=Settings(forwarding=False)), 3)
    assert not server.raft.forward(8, b"please", server.now)
    server.raft.read(5, server.now)
    server.settle()
    assert server.take(Forward) == []
    assert server.take(ReadIndex) == []


def test_forwarding_off_read_waits():
    server = Server(settings=Settings(forwarding=False))
    server.raft.read(5, server.now)
    server.win_election()
    answer_all(server, 2, 3)
    answer_all(server, 2, 3)
    assert server.reads == [ReadyRead(5, 1)]


def test_follower_refuses_forwarded():
    """A follower does not propose it either."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.receive(2, Forward(9, 1, b"please"))
    answer = server.take_one(ForwardAnswer, to=2)
    assert (answer.id, answer.data) == (9, None)
    assert server.forwarded == []


def forwarding():
    """A follower of server 3 that has forwarded a proposal with the ticket 8."""
    server = led_by(Server(settings=PRODUCTION), 3)
    assert server.raft.forward(8, b"please", server.now)
    server.settle()
    return server, server.take_one(Forward, to=3)


def test_refusal_means_nothing_done():
    server, request = forwarding()
    server.receive(3, ForwardAnswer(request.id, 1, None))
    assert server.forward_outcomes == [ForwardRefused(8)]


def test_forward_times_out():
    """Each proposal has one outcome. A later answer is ignored."""
    server, request = forwarding()
    while server.now + HEARTBEAT < PRODUCTION.forward_timeout_us:
        server.elapse(HEARTBEAT)
        server.receive(3, heartbeat(1))
    assert server.forward_outcomes == []
    server.elapse(HEARTBEAT)
    assert server.forward_outcomes == [ForwardLost(8)]
    server.receive(3, ForwardAnswer(request.id, 1, b"done"))
    assert server.forward_outcomes == [ForwardLost(8)]


def test_forward_is_lost_with_leader():
    server, _ = forwarding()
    server.receive(2, heartbeat(2))
    assert server.forward_outcomes == [ForwardLost(8)]


@pytest.mark.parametrize("up", [False, True])
def test_forward_is_lost_with_link(
    up,
):
    server, _ = forwarding()
    server.raft.link_changed(NodeId(2), up=up, now=server.now)
    server.settle()
    assert server.forward_outcomes == []
    server.raft.link_changed(NodeId(3), up=up, now=server.now)
    server.settle()
    assert server.forward_outcomes == [ForwardLost(8)]


def test_new_link_requests_reads_again():
    """The answer to the old request no longer counts."""
    server = led_by(Server(settings=PRODUCTION), 3)
    server.raft.read(5, server.now)
    server.settle()
    lost = server.take_one(ReadIndex, to=3)
    server.raft.link_changed(NodeId(3), up=True, now=server.now)
    server.settle()
    asked = server.take_one(ReadIndex, to=3)
    server.receive(3, ReadIndexAnswer(lost.id, 1, 0))
    assert server.reads == []
    server.receive(3, ReadIndexAnswer(asked.id, 1, 0))
    assert server.reads == [ReadyRead(5, 0)]


# ---------------------------------------------------------------------- logs after a snapshot


def test_request_overlapping_a_snapshot():
    """Entries that a snapshot covers are committed, so they match. The others are compared (§7)."""
    server = Server(durable=durable_state(snapshot=(10, 1), log=(1, 2)))
    entries = tuple(
        Entry(index, term, 0, EntryKind.DATA, b"%d" % index)
        for index, term in [(9, 1), (10, 1), (11, 1), (12, 3), (13, 3)]
    )
    server.receive(2, AppendEntries(1, 3, 8, 1, 13, entries))
    assert server.take_one(AppendEntriesAnswer).match_index == 13
    assert server.terms == [1, 3, 3]
    assert [entry.index for entry in server.committed] == [11, 12, 13]


def test_heartbeat_overlapping_a_snapshot():
    server = Server(durable=durable_state(snapshot=(10, 1), log=(1,)))
    server.receive(2, heartbeat(1))
    answer = server.take_one(AppendEntriesAnswer)
    assert (answer.success, answer.match_index) == (True, 0)
    assert server.raft.commit_index == 10


def test_leader_without_snapshot_leads():
    """It cannot send the entries that it dropped. But its heartbeats are answered, and the other
    servers continue with it.
    """
    compacted = durable_state(snapshot=(10, 1), log=(1,))
    disks = {
        1: msgspec.structs.replace(compacted, snapshot_size=0),
        2: durable_state(log=(1,) * 11),
        3: durable_state(log=(1,) * 4),
    }
    cluster = RaftCluster(3, settings=PRODUCTION, disks=disks)
    cluster.elect(1)
    cluster.run(10 * TIMEOUT)
    assert cluster[1].raft.is_leader
    assert cluster[1].raft.commit_index == 12
    assert cluster[2].raft.commit_index == 12
    assert cluster[3].raft.last_index == 4
    assert cluster[3].raft.leader == 1


def test_one_follower_is_enough():
    """A half-open link: server 3 hears nothing and its questions change nothing."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    cluster.elect(1)

    def to_three(packet):
        return packet.to == 3

    cluster.cut |= {(1, 3), (2, 3)}
    for _ in range(30):
        cluster.drop(to_three)
        cluster.run(HEARTBEAT)
    assert cluster[1].raft.is_leader
    assert cluster[1].raft.current_term == 1


def test_committed_entry_lookup():
    """Entries after a snapshot are found too. Uncommitted ones are refused, as they may change."""
    server = Server(durable=durable_state(snapshot=(10, 1), log=(1, 1)))
    server.receive(2, AppendEntries(1, 1, 12, 1, 11, ()))
    assert server.raft.committed_entry(11).data == b"11 of term 1"
    with pytest.raises(AssertionError):
        server.raft.committed_entry(12)
