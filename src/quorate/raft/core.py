"""One Raft server: Figure 2 of the paper as a state machine without I/O.

Messages, time and completed writes go in (`receive`, `wake`, `persisted`, `propose`, `read`,
`compact`). `take_events` returns the results for the layer above, and `take_ready` returns what the
driver has to do. Times are integer microseconds of any monotonic clock.

docs/internals/raft.md explains where this differs from the paper, and why.
"""

from mypy_extensions import mypyc_attr

from quorate.raft.commitment import advanced_commit_index
from quorate.raft.configuration import ChangeRefusal, Configuration, NodeId
from quorate.raft.deadlines import earliest
from quorate.raft.entry import NO_DATE, Entry, EntryKind, encode_date
from quorate.raft.leader.leader import Leader
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    CommitOffer,
    Forward,
    ForwardAnswer,
    ForwardPlaced,
    InstallSnapshot,
    InstallSnapshotAnswer,
    PeerMessage,
    PreVote,
    PreVoteAnswer,
    ReadIndex,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
    TimeoutNow,
)
from quorate.raft.ready import (
    Envelope,
    EventFields,
    Events,
    ForwardedProposal,
    Ready,
    ReadyFields,
    ReadyRead,
    ReceivedChunk,
)
from quorate.raft.records import LocalRead, Read, RemoteRead
from quorate.raft.roles import Candidate, Follower, PreCandidate
from quorate.raft.server_state import ServerState
from quorate.raft.settings import LEAST_HANDLING_BYTES_PER_US
from quorate.raft.snapshot import SnapshotMetadata
from quorate.raft.votes import is_vote_for


@mypyc_attr(allow_interpreted_subclasses=True)
class Raft(ServerState):
    """One server of the cluster. Its state and read-only queries are in `ServerState`."""

    # ------------------------------------------------------------------ what goes in

    def propose(self, data: bytes, now: int, *, kind: EntryKind = EntryKind.DATA) -> Entry | None:
        """Appends a new entry, if this server leads.

        Args:
            data: the entry's data.
            now: the current time.
            kind: any kind except `CONFIGURATION`.

        Returns:
            The entry; None if this server does not lead or is handing leadership over. It is
            committed when an entry of this index *and term* is returned as committed. If an entry
            of another term is returned at this index, the proposal is lost.
        """
        self._observe(now)
        if not isinstance(self._role, Leader) or self._role.is_handing_over:
            return None
        entry = self._role.append(kind, now, data=data)
        if len(data) > self._large_entry_bytes:
            self._extend_deadlines(entry)
        return entry

    def change_configuration(self, configuration: Configuration, now: int) -> Entry | ChangeRefusal:
        """Makes this the configuration of the cluster, if this server leads.

        Args:
            configuration: one that `may_follow` the current one.
            now: the current time.

        Returns:
            The entry, as from `propose`, or why there is none. This server uses the new
            configuration from now on, before the entry is committed.
        """
        self._observe(now)
        assert configuration.may_follow(self.configuration), "one server at a time (§4.1)"
        refusal = self._change_refusal()
        if refusal is not None:
            return refusal
        assert isinstance(self._role, Leader)
        return self._role.change(configuration, now)

    def transfer_leadership(self, to: NodeId, now: int) -> bool:
        """Hands leadership over to another voter (dissertation §3.10).

        This server proposes nothing more. If the other server does not lead within an election
        timeout, this one keeps leading.

        Returns:
            False if this server does not lead, is already handing over, or `to` is not another
            voter.
        """
        self._observe(now)
        if not isinstance(self._role, Leader) or self._role.transfer is not None:
            return False
        if to == self.me or not self.configuration.is_voter(to):
            return False
        self._role.begin_transfer(to, now)
        return True

    def successor(self, now: int) -> NodeId | None:
        """Returns the best server to take over from this leader; None if there is none."""
        self._observe(now)
        return self._role.successor(now) if isinstance(self._role, Leader) else None

    def successor_ahead(self, now: int) -> NodeId | None:
        """Returns a server that could answer sooner than this leader; None if there is none."""
        self._observe(now)
        if not isinstance(self._role, Leader):
            return None
        return self._role.successor_ahead(now, applied_index=self._delivery.index)

    @property
    def replays_backlog(self) -> bool:
        """Whether this server leads, and has yet to apply much of the log of earlier terms."""
        role = self._role
        return isinstance(role, Leader) and role.has_old_backlog(applied_index=self._delivery.index)

    def read(self, ticket: int, now: int) -> None:
        """Requests the index from which a read that begins now is linearizable (§6.4).

        A `ReadyRead` with this ticket follows when a leader has answered, perhaps after elections.
        With forwarding off, only this server itself can answer, when it leads.
        """
        self._observe(now)
        if isinstance(self._role, Leader):
            self._role.reads.add(LocalRead(ticket))
        else:
            self._remote.add_read(ticket)

    def forward(self, ticket: int, data: bytes, now: int) -> bool:
        """Sends proposals to the leader.

        Returns:
            Whether they were sent; a `ForwardOutcome` with this ticket follows then. False if this
            server knows no other leader, or forwarding is off.
        """
        self._observe(now)
        leader = self.leader
        if not self._settings.forwarding or leader is None or leader == self.me:
            return False
        self._remote.forward(ticket, leader, self.current_term, data, now)
        return True

    def answer_forward(self, proposal: ForwardedProposal, data: bytes | None) -> None:
        """Answers proposals that another server has forwarded.

        Args:
            proposal: the forwarded proposals, from `take_events`.
            data: the answer, opaque; None if they were not and never will be executed.
        """
        if self._is_quarantined and data is not None:
            return  # like a lost message: the other server asks the next leader
        self._outbox.send(
            proposal.origin, ForwardAnswer(proposal.request_id, self.current_term, data)
        )

    def place_forward(self, proposal: ForwardedProposal, entry: Entry) -> None:
        """Records that `propose` has just returned this entry for forwarded proposals.

        While this leader has a backlog, the follower is not told, and waits for the answer.
        Otherwise a quicker follower's clients could make the backlog grow without limit.
        """
        assert isinstance(self._role, Leader)
        if self._delivery.index >= self.commit_index:
            self._role.place_forward(
                proposal, index=entry.index, commit_index=self.commit_index, now=self._now
            )

    def take_forward_in(self, entry: Entry) -> int | None:
        """Returns the ticket of the `forward` that a committed entry holds; None if none is known.

        No `ForwardOutcome` follows for that ticket.
        """
        if self._is_quarantined or not self._remote.has_forwards:
            return None
        return self._remote.take_forward_in(index=entry.index, term=entry.term, now=self._now)

    def persisted(self, number: int, now: int) -> None:
        """Records that the write with this number and all earlier ones are durable."""
        self._observe(now)
        self._persistence.complete(number)
        self._offers.write_ended(now)
        self._outbox.release()
        if isinstance(self._role, Leader):
            self._advance_commit_index(self._role)
        elif isinstance(self._role, Candidate) and self._persistence.is_kept(
            self._persistence.promise_of_vote()
        ):
            self._count_vote(self._role, self.me)
        else:
            self._use_offer()

    def compact(self, snapshot: SnapshotMetadata, size: int, now: int) -> None:
        """Drops log entries that a snapshot on this server's disk covers (Raft §7).

        A snapshot that is not newer than the current one changes nothing, unless the current one is
        damaged.

        Args:
            snapshot: the result of `snapshot_metadata`.
            size: its size in bytes, as sent by `InstallSnapshot`.
            now: the current time.
        """
        self._observe(now)
        assert size > 0
        if snapshot.index < self.snapshot.index or (
            snapshot.index == self.snapshot.index and self.snapshot_size
        ):
            return
        assert snapshot.index <= self._delivery.index, "a snapshot is of what was applied"
        assert snapshot.term == self._log.term_at(snapshot.index), "a snapshot has its entry's term"
        if isinstance(self._role, Leader):
            self._role.send_to_spares(self.commit_index, now)
        self._persistence.compact(snapshot, size)
        self._outbox.release()

    def hold_log(self, *, after: int) -> None:
        """Keeps the entries after an index when snapshots cover them, up to `max_held_bytes`.

        A snapshot from the leader may replace them regardless. Entries up to the index are dropped
        with the next snapshot.
        """
        self._persistence.held_after = after

    def offer_snapshot(self, to: NodeId, *, is_offered: bool = True) -> None:
        """On a leader, sends the newest snapshot to a follower that has its entries already.

        The follower keeps getting new entries. It installs the snapshot unless it has applied as
        much by then. The offer also ends if the follower cannot store the snapshot, or on a call
        without `is_offered`.
        """
        if isinstance(self._role, Leader) and to in self._role.progress:
            self._role.progress[to].is_offered_snapshot = is_offered

    def snapshot_damaged(self, index: int, now: int) -> None:
        """Records that a snapshot turned out to be damaged when a chunk was read for sending.

        Args:
            index: the index of the last entry that it covers.
            now: the current time.
        """
        self._observe(now)
        if index == self.snapshot.index:
            self._persistence.lose_snapshot()
        if isinstance(self._role, Leader):
            self._role.cancel_transfers_of(index)

    def chunk_written(self, received: ReceivedChunk, next_offset: int, now: int) -> None:
        """Records that a chunk of a snapshot is written. Call it once for each `ReceivedChunk`.

        Args:
            received: the chunk.
            next_offset: the offset up to which the snapshot is written. If it equals the snapshot's
                size, the snapshot is complete, checked and durable, or one that covers as much was
                reported before. If it is 0, the disk is full or the chunks are unusable, and the
                leader starts over.
            now: the current time.
        """
        self._observe(now)
        request = received.request
        request_id = self._incoming.written(received, next_offset)
        if next_offset == request.size:
            self._install_snapshot(request.snapshot, request.size)
        if request.term == self.current_term:
            self._answer_chunk(received.sender, request, request_id, next_offset)

    def snapshot_restored(self, index: int, now: int) -> None:
        """Records that the layer above has restored a snapshot from `take_events`."""
        self._observe(now)
        self._delivery.restored(index)

    def set_date(self, date_ms: int | None, now: int) -> None:
        """Sets the Unix time on which a majority's clocks agree; None if they disagree.

        After a period without a leader, the next leader records this time in its first entry, or in
        a later entry if the clocks do not agree yet.
        """
        self._uses_dates = True
        self._date_at_zero_ms = None if date_ms is None else date_ms - now // 1000
        role = self._role
        if date_ms is not None and isinstance(role, Leader) and role.lacks_date:
            told = self.propose(encode_date(date_ms), now, kind=EntryKind.NO_OP)
            role.lacks_date = told is None

    def allow_candidacy(self, *, is_allowed: bool) -> None:
        """Sets whether this server may stand for election. It votes either way."""
        self._may_stand = is_allowed

    def want_commits(self, *, is_wanted: bool) -> None:
        """Sets whether this server, as a follower, asks to learn of each commit promptly."""
        self._acceptance.wants_commits = is_wanted

    def report_pace(self, *, stalled_ms: int) -> None:
        """On a leader, tells followers how long it has stalled and what a majority has applied."""
        if isinstance(self._role, Leader):
            self._role.report_pace(applied_index=self._delivery.index, stalled_ms=stalled_ms)

    def report_debt(self, *, is_in_debt: bool) -> None:
        """On a leader, tells followers whether to hold slow writes back."""
        if isinstance(self._role, Leader):
            self._role.report_debt(is_in_debt=is_in_debt)

    def report_applying(self, *, is_applying: bool) -> None:
        """Sets whether the last entry from `take_events` is unfinished. Followers report that."""
        self._acceptance.is_applying = is_applying

    def abstain(self, *, is_abstaining: bool) -> None:
        """Sets whether this server stays out of elections while its log is empty.

        An empty server may have lost its disk, including its votes and entries. While abstaining,
        it neither votes nor stands for election, but still follows a leader.
        """
        self._is_abstaining = is_abstaining
        if self.abstains and not isinstance(self._role, Follower):
            self._become_follower()

    def quarantine(self) -> None:
        """Marks this server's state as untrusted, so that it leads only to pass on its log.

        The server votes and follows as before. It waits one election timeout to give other servers
        a chance to be elected. Then it stands for election itself, because its log may be the only
        reachable copy of a committed entry, and no server can win without that entry (§5.4.1). As
        leader it accepts no proposals, sends no snapshots or results, and transfers leadership as
        soon as it can.
        """
        self._is_quarantined = True
        if isinstance(self._role, Leader):
            self._role.is_quarantined = True
        elif not isinstance(self._role, Follower):
            self._become_follower()

    def set_quarantined_peers(self, peers: list[NodeId]) -> None:
        """Records which other servers are quarantined, so that none is chosen as the successor."""
        self._quarantined_peers.clear()
        self._quarantined_peers.update(peers)

    def allow_offers(self, *, are_allowed: bool = True) -> None:
        """Turns commit offers on or off (`offers`). They are off at first.

        If any server allows them, the callers of all servers must request a new index in each new
        term for the reads that still wait.
        """
        self._offers.are_allowed = are_allowed

    def link_changed(self, peer: NodeId, *, up: bool, now: int) -> None:
        """Records that the connection to a server was made or lost. Safety never depends on it.

        Lost requests are sent again. The loss of the link to the leader is a sign that the leader
        may have died, so an election can begin early.
        """
        self._observe(now)
        if peer == self.leader:
            self._remote.forget_read_request()
            self._forward_outcomes.extend(self._remote.lose_forwards())
        role = self._role
        if isinstance(role, Leader) and peer in role.progress:
            role.link_changed(peer, up=up)
        elif isinstance(role, Follower) and role.leader == peer and not up:
            role.heard_leader_at = None
            early = self._rng.randrange(self._settings.heartbeat_interval_us)
            role.election_deadline = min(role.election_deadline, now + early)

    def link_carries(self, peer: NodeId, *, is_carrying: bool, now: int) -> None:
        """Records that a large message to a server is in flight, or was delivered.

        Meanwhile no request to that server counts as lost, however slow the network is: the link
        delivers reliably, or reports its loss by `link_changed`.
        """
        self._observe(now)
        if is_carrying:
            self._carrying.add(peer)
            if isinstance(self._role, Leader):
                self._role.carrying(peer)
        else:
            self._carrying.discard(peer)
            if isinstance(self._role, Leader):
                self._role.delivered(peer, now)

    def sign_of_life(self, peer: NodeId, now: int) -> None:
        """Records that part of a large message has arrived from a server, or has reached it.

        While a link is busy with a large message, heartbeats may take longer than an election
        timeout. Report outgoing parts only while that server's own messages can arrive, or a
        leader that hears nobody would keep leading.
        """
        self._observe(now)
        role = self._role
        if isinstance(role, Leader):
            role.sign_of_life(peer, now)
        elif isinstance(role, Follower) and role.leader == peer:
            role.heard_leader_at = now
            role.election_deadline = self._deadline_after_contact()
            self._remote.postpone_forwards(now)

    def deadline(self, *, can_apply: bool = True) -> int | None:
        """Returns the latest time at which `wake` should be called.

        The deadline is now if `take_events` has more entries, and the layer above `can_apply`.
        """
        if can_apply and self._delivery.is_due(self.commit_index):
            return self._now
        if isinstance(self._role, Leader):
            return self._role.deadline()
        # Without a leader there is no server to ask, and the timer would stay due for ever.
        retry = None if self.leader is None else self._remote.deadline()
        return earliest(self._role.election_deadline, retry)

    def wake(self, now: int) -> None:
        """Handles timers that are due."""
        # If the driver is late, answers may be waiting that it has not read yet. So contact with
        # the followers is judged as of the time when this call was due.
        due = self.deadline()
        judged_at = now if due is None else min(now, due)
        self._observe(now)
        if isinstance(self._role, Leader):
            self._role.expire_transfer(now)
            if self._settings.check_quorum and not self._role.has_contact(
                judged_at - self._extension_us
            ):
                self._become_follower()
        elif now >= self._role.election_deadline:
            self._extension_us = 0
            self._stand_for_election()
        if self._extension_us:
            self._expire_extension()
        self._expire_forwards()

    def receive(self, sender: NodeId, message: PeerMessage, now: int) -> None:
        """Handles a message from another server, whether or not it is a member.

        "servers process incoming RPC requests without consulting their current configurations"
        (dissertation §4.2.2): a new server may be needed to commit the entry that adds it.
        """
        self._observe(now)
        if type(message) is PreVote:
            self._receive_pre_vote(sender, message)
            return
        if type(message) is RequestVote and (self.abstains or self._disregards(sender, message)):
            self._votes.disregard(sender, message)
            return
        # "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert
        # to follower" (Figure 2, all servers).
        if message.term > self.current_term:
            self._persistence.adopt_term(message.term)
            self._become_follower()
            self._large_index = min(self._large_index, self.commit_index)  # it may never commit
        self._dispatch(sender, message)

    def _dispatch(self, sender: NodeId, message: PeerMessage) -> None:  # noqa: PLR0912 - a table
        # Not a `match`: each case that does not fit would cost about 900 instructions.
        if type(message) is AppendEntries:
            self._receive_append_entries(sender, message)
        elif type(message) is AppendEntriesAnswer:
            self._receive_followers_answer(sender, message)
        elif type(message) is CommitOffer:
            self._offers.receive(term=message.term, index=message.index)
            self._use_offer()
        elif type(message) is ForwardPlaced:
            self._remote.forward_placed(message)
        elif type(message) is Forward:
            self._receive_forward(sender, message)
        elif type(message) is ForwardAnswer:
            self._receive_forward_answer(message)
        elif type(message) is ReadIndex:
            self._receive_read_index(sender, message)
        elif type(message) is ReadIndexAnswer:
            self._receive_read_index_answer(message)
        elif type(message) is InstallSnapshot:
            self._receive_install_snapshot(sender, message)
        elif type(message) is InstallSnapshotAnswer or type(message) is SnapshotNeeded:
            self._receive_followers_answer(sender, message)
        elif type(message) is RequestVote:
            self._receive_request_vote(sender, message)
        elif type(message) is RequestVoteAnswer or type(message) is PreVoteAnswer:
            self._receive_vote_answer(sender, message)
        elif type(message) is TimeoutNow:
            self._receive_timeout_now(message)

    # ------------------------------------------------------------------ what comes out

    @property
    def has_ready(self) -> bool:
        """Whether `take_events` or `take_ready` has anything to return, apart from timers.

        Check this first to skip an idle turn: most messages to a leader require none.
        """
        role = self._role
        return (
            self._outbox.has_messages
            or self._persistence.has_write
            or self._delivery.has_pending(self.commit_index)
            or bool(self._ready_reads or self._forwarded or self._forward_outcomes)
            or self._incoming.has_received
            or (role.has_to_send if isinstance(role, Leader) else self._remote.has_reads)
        )

    @property
    def awaits_restore(self) -> bool:
        """Whether the layer above has yet to restore a snapshot, before it gets further entries."""
        return self._delivery.awaits_restore

    @property
    def majority_applied(self) -> int:
        """The last entry that a majority has begun to apply, or else the leader's commit index."""
        if isinstance(self._role, Leader):
            return self._role.majority_applied
        return self._acceptance.majority_applied

    @property
    def reported_at_ms(self) -> int:
        """The cluster time in the leader's newest request; 0 unless this server follows one."""
        return 0 if self.is_leader or self.leader is None else self._acceptance.leader_time_ms

    @property
    def leader_stalled_ms(self) -> int | None:
        """The argument of the leader's last `report_pace`; None if that is not known."""
        if isinstance(self._role, Leader):
            return self._role.stalled_ms
        return None if self.leader is None else self._acceptance.leader_stalled_ms

    @property
    def is_leader_in_debt(self) -> bool:
        """The argument of the leader's last `report_debt`; False if no leader is known."""
        if isinstance(self._role, Leader):
            return self._role.is_in_debt
        return self.leader is not None and self._acceptance.is_leader_in_debt

    @property
    def has_urgent(self) -> bool:
        """Whether there is anything to write or to send, apart from timers."""
        return self._persistence.has_write or self._outbox.has_messages

    def take_messages(self) -> list[Envelope]:
        """Returns the messages that are complete already. Otherwise `take_ready` returns them."""
        return self._outbox.take()

    def take_events(self, now: int, *, can_apply: bool = True) -> Events:
        """Returns the new results for the layer above; see `Events`.

        Committed entries and a snapshot wait for a call with `can_apply`.
        """
        return Events(*self.take_event_fields(now, can_apply=can_apply))

    def take_event_fields(
        self, now: int, *, can_apply: bool, can_propose: bool = True
    ) -> EventFields:
        """Like `take_events`, but returns a tuple, which compiled code need not allocate.

        Forwarded proposals wait for a call with `can_propose`, and for the end of a handover.
        """
        self._observe(now)
        wanted = 0
        if isinstance(self._role, Leader):
            self._promote_learner(self._role)
            if self._role.reads.has_reads:
                self._serve_reads(self._role)
            wanted = self._role.take_wanted_index(self._delivery.index)
        self._expire_forwards()
        reads, self._ready_reads = self._ready_reads, []
        outcomes, self._forward_outcomes = self._forward_outcomes, []
        forwarded: list[ForwardedProposal] = []
        if self._forwarded and can_propose and not self.is_transferring:
            forwarded, self._forwarded = self._forwarded, []
        snapshot = self._delivery.take_snapshot() if can_apply else None
        committed = self._delivery.take_entries(self.commit_index) if can_apply else ()
        return snapshot, wanted, committed, reads, forwarded, outcomes

    def return_entries(self, *, after: int) -> None:
        """Takes back the entries after an index that `take_events` has just returned."""
        self._delivery.take_back(after=after)

    def read_ahead(self, *, is_needed: bool) -> None:
        """Sets whether the layer above needs later entries before it can apply the next one."""
        self._delivery.reads_ahead = is_needed

    def postpone_forwards(self, now: int) -> None:
        """Extends the timeout of forwarded proposals, since a slow entry delays the leader too."""
        self._remote.postpone_forwards(now)

    def take_ready(self, now: int) -> Ready:
        """Returns the work for the driver; see `Ready`."""
        return Ready(*self.take_ready_fields(now))

    def take_ready_fields(self, now: int) -> ReadyFields:
        """Like `take_ready`, but returns a tuple; see `take_event_fields`."""
        self._observe(now)
        self._log.free_dropped()
        if isinstance(self._role, Leader):
            self._role.send_pending(self.commit_index, now)
        elif self._remote.has_reads and self._settings.forwarding and self.leader is not None:
            self._remote.send_reads(self.leader, self.current_term, now)
        write = self._persistence.take_write()
        if write is not None:
            self._offers.write_began(now)
        return (
            self._outbox.take(),
            write,
            self._outbox.take_chunks(),
            self._incoming.take_received(),
        )

    # ------------------------------------------------------------------ elections (§5.2)

    def _stand_for_election(self) -> None:
        waits = self._is_quarantined and not self._has_let_others_stand
        self._has_let_others_stand = True
        if waits or not self._may_stand or self.abstains or not self._may_lead():
            self._role = Follower(election_deadline=self._new_election_deadline())
            return
        if not self._settings.pre_vote:
            self._campaign()
            return
        is_first = self.leader is not None
        role = PreCandidate(election_deadline=self._new_election_deadline(), is_first=is_first)
        self._role = role
        self._votes.ask_for_pre_votes(role, self._peers())
        self._count_vote(role, self.me)

    def _campaign(self, *, is_transfer: bool = False) -> None:
        # "On conversion to candidate, start election: increment currentTerm, vote for self,
        # reset election timer, send RequestVote RPCs to all other servers" (Figure 2).
        self._persistence.adopt_term(self.current_term + 1)
        self._persistence.vote(self.me)
        role = Candidate(election_deadline=self._new_election_deadline(), is_transfer=is_transfer)
        self._role = role
        self._votes.ask_for_votes(role, self._peers())

    def _count_vote(self, role: PreCandidate | Candidate, voter: NodeId) -> None:
        role.votes.add(voter)
        if not self.configuration.is_majority(role.votes):
            return
        if isinstance(role, PreCandidate):
            self._campaign()
        else:
            self._become_leader()

    def _become_leader(self) -> None:
        leader = Leader(
            self.me,
            settings=self._settings,
            persistence=self._persistence,
            outbox=self._outbox,
            offers=self._offers,
            now=self._now,
            time_ms=self._clock.time_ms(self._now, last_log_term=self.last_term),
            carrying=self._carrying,
            quarantined_peers=self._quarantined_peers,
        )
        leader.is_quarantined = self._is_quarantined
        self._has_let_others_stand = False
        self._role = leader
        if self._settings.no_op:
            date = NO_DATE if leader.lacks_date and self._uses_dates else b""
            if leader.lacks_date and self._date_at_zero_ms is not None:
                leader.lacks_date = False
                date = encode_date(self._date_at_zero_ms + self._now // 1000)
            leader.append(EntryKind.NO_OP, self._now, data=date)
        for ticket in self._remote.take_reads():
            leader.reads.add(LocalRead(ticket))

    def _become_follower(self, leader: NodeId | None = None) -> None:
        abandoned: list[Read] = []
        if isinstance(self._role, Leader):
            # A later term may have begun, but the last entry is this leader's own.
            self._clock.heard(self._role.time_ms(self._now), self._now, term=self.last_term)
            abandoned = self._role.reads.abandon()
            election_deadline = self._new_election_deadline()
        else:
            # A newer term alone does not reset the election timer (Figure 2, followers). Otherwise
            # a candidate that cannot win could keep all others from standing.
            election_deadline = self._role.election_deadline
        self._role = Follower(election_deadline=election_deadline, leader=leader)
        for read in abandoned:
            match read:
                case LocalRead(ticket):
                    self._remote.add_read(ticket)
                case RemoteRead(origin, request_id):
                    answer = ReadIndexAnswer(request_id, self.current_term, None)
                    self._outbox.send(origin, answer)

    def _receive_pre_vote(self, sender: NodeId, question: PreVote) -> None:
        if sender == self.leader and question.term > self.current_term:
            # The request comes from the leader, so it has stepped down: its process may have been
            # stopped for a while. Without this step it would get no vote while this server receives
            # a large proposal from it, since that counts as hearing a leader.
            self._become_follower()
        is_willing = not self._hears_a_leader() and not self.abstains
        self._votes.answer_pre_vote(sender, question, is_willing=is_willing)
        if is_willing:
            self._agree_on_candidate(sender, question)

    def _agree_on_candidate(self, sender: NodeId, question: PreVote) -> None:
        """Lets one server stand, when several have lost their leader at about the same time.

        Their timers are close together, so chance alone would often split the vote. The newer log
        goes first, and then the lower id. Later attempts rely on random timeouts alone, because
        the preferred server may be unable to reach a majority.
        """
        role = self._role
        own = (self.last_term, self.last_index)
        theirs = (question.last_log_term, question.last_log_index)
        if isinstance(role, Follower) and role.leader is not None:
            if own <= theirs:
                time_to_win = self._now + self._settings.heartbeat_interval_us
                role.election_deadline = max(role.election_deadline, time_to_win)
            elif self.configuration.is_majority({self.me, sender}):
                # The sender may be a spare follower (`leader.spares`), and cannot win. In a larger
                # cluster, several servers would react at once and split the vote.
                self._stand_for_election()
        elif isinstance(role, PreCandidate) and role.is_first:
            if own > theirs:  # those who refused may have stopped hearing the leader by now
                self._votes.ask_for_pre_votes(role, self._peers())
            elif own < theirs or sender < self.me:
                self._become_follower()

    def _receive_request_vote(self, sender: NodeId, request: RequestVote) -> None:
        granted = self._votes.grants(sender, request)
        if granted:
            if not isinstance(self._role, Follower):  # a pre-candidate gives way
                self._become_follower()
            assert isinstance(self._role, Follower)
            self._role.election_deadline = self._new_election_deadline()
        time_ms = self._clock.time_ms(self._now, last_log_term=request.last_log_term)
        self._votes.answer(sender, request, granted=granted, time_ms=time_ms)

    def _receive_vote_answer(
        self, sender: NodeId, answer: RequestVoteAnswer | PreVoteAnswer
    ) -> None:
        role = self._role
        if isinstance(role, PreCandidate | Candidate) and is_vote_for(role, sender, answer):
            known_ms = self._clock.time_ms(self._now, last_log_term=self.last_term)
            if isinstance(answer, RequestVoteAnswer) and answer.time_ms > known_ms:
                self._clock.set(answer.time_ms, self._now, term=self.last_term)
            self._count_vote(role, sender)

    def _disregards(self, sender: NodeId, request: RequestVote) -> bool:
        # "if a server receives a RequestVote request within the minimum election timeout of hearing
        # from a current leader, it does not update its term or grant its vote", unless that leader
        # is handing over (§4.2.3), or is itself the candidate.
        if request.is_transfer or sender == self.leader or not self._settings.check_quorum:
            return False
        return self._hears_a_leader()

    def _receive_timeout_now(self, request: TimeoutNow) -> None:
        if request.term != self.current_term or self.is_leader or not self._may_lead():
            return
        if (request.term, request.id) < self._newest_request:
            return  # it is late: the leader has sent newer requests
        if not self._is_quarantined:
            self._campaign(is_transfer=True)

    # ------------------------------------------------------------------ replication (§5.3)

    def _receive_append_entries(self, sender: NodeId, request: AppendEntries) -> None:
        if request.term < self.current_term:  # "1. Reply false if term < currentTerm"
            self._acceptance.refuse(sender, request, conflict_index=0, conflict_term=0)
            return
        request_id, entries = request.id, request.entries
        if entries and len(entries[-1].data) > self._large_entry_bytes:
            self._extend_deadlines(entries[-1])
        self._follow(sender, request_id)
        if self._newest_request[1] == request_id:
            self._acceptance.note_pace(request)
            if request.time_ms:
                self._clock.heard(request.time_ms, self._now, term=request.term)
        if self._snapshot_is_lost:
            self._ask_for_snapshot(sender, request.id)
            return
        if entries and self._delivery.is_congested(self.commit_index):
            return  # like a lost message: the leader sends the entries again
        match_index = self._acceptance.accept(
            sender, request, commit_index=self.commit_index, applied_index=self._delivery.index
        )
        if match_index is not None:
            # "5. If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last
            # new entry)".
            self.commit_index = max(self.commit_index, min(request.leader_commit, match_index))

    def _follow(self, leader: NodeId, request_id: int) -> None:
        assert not isinstance(self._role, Leader), "at most one leader in a term (§5.2)"
        if not isinstance(self._role, Follower) or self._role.leader != leader:
            self._become_follower(leader)
        assert isinstance(self._role, Follower)
        self._has_let_others_stand = False
        if request_id > self._newest_request[1] or self.current_term > self._newest_request[0]:
            self._newest_request = (self.current_term, request_id)
        self._role.heard_leader_at = self._now
        self._role.election_deadline = self._deadline_after_contact()

    def _receive_followers_answer(
        self, sender: NodeId, answer: AppendEntriesAnswer | InstallSnapshotAnswer | SnapshotNeeded
    ) -> None:
        if not isinstance(self._role, Leader) or answer.term != self.current_term:
            return
        match answer:
            case AppendEntriesAnswer():
                self._role.receive_answer(sender, answer, self.commit_index, self._now)
                self._advance_commit_index(self._role)
            case InstallSnapshotAnswer():
                self._role.receive_snapshot_answer(sender, answer, self.commit_index, self._now)
            case SnapshotNeeded():
                self._role.receive_snapshot_needed(sender, answer, self._now)

    def _use_offer(self) -> None:
        index = self._offers.advanced_commit_index(self.commit_index)
        # A server that has lost its data is not the voter whose copy the leader counts on.
        if (
            index > self.commit_index
            and not self._snapshot_is_lost
            and self._votes_in(self.configuration)
        ):
            self.commit_index = index

    def _advance_commit_index(self, leader: Leader) -> None:
        self._count_copies(leader)
        if self._role is leader:
            leader.offer_commits(self.commit_index, self._now)

    def _count_copies(self, leader: Leader) -> None:
        if self.commit_index == self._log.last_index or leader.waits_for_followers(
            self.commit_index
        ):
            return
        commit_index = advanced_commit_index(
            commit_index=self.commit_index,
            current_term=self.current_term,
            log=self._log,
            configuration=self.configuration,
            match_index_of=leader.match_index_of,
        )
        if commit_index > self.commit_index:
            self.commit_index = commit_index
            leader.committed(commit_index, self._now)
            if self.configuration_is_committed and not self._votes_in(self.configuration):
                self._step_down_after_removal(leader)

    # ------------------------------------------------------------------ membership (§4)

    def _change_refusal(self) -> ChangeRefusal | None:
        if not isinstance(self._role, Leader):
            return ChangeRefusal.NOT_LEADER
        if not self.has_committed_in_term:
            # Otherwise two leaders could each make a change that the other does not know of, and
            # have majorities without a common server (Ongaro 2015, "bug in single-server membership
            # changes").
            return ChangeRefusal.TERM_NOT_COMMITTED
        if not self.configuration_is_committed:
            return ChangeRefusal.CHANGE_UNDER_WAY
        if self._role.is_handing_over:
            return ChangeRefusal.TRANSFER_UNDER_WAY
        return None

    def _promote_learner(self, leader: Leader) -> None:
        node = leader.learner_to_promote(self._now)
        if node is not None and self._change_refusal() is None:
            leader.change(self.configuration.with_voter(node), self._now)

    def _step_down_after_removal(self, leader: Leader) -> None:
        # "the leader steps down once the Cnew entry is committed" (§4.2.2). Another server stands
        # at once, so that the cluster does not wait for an election timeout.
        successor = leader.successor(self._now)
        if successor is not None:
            leader.send_timeout_now(successor)
        self._become_follower()

    # ------------------------------------------------------------------ snapshots (§7)

    def _receive_install_snapshot(self, sender: NodeId, request: InstallSnapshot) -> None:
        if request.term < self.current_term:  # "1. Reply immediately if term < currentTerm"
            self._answer_chunk(sender, request, request.id, next_offset=0)
            return
        self._follow(sender, request.id)
        index = request.snapshot.index
        if self._snapshot_is_lost and index < self.snapshot.index:
            self._ask_for_snapshot(sender, request.id)
            return
        next_offset: int | None = request.size
        if self._snapshot_is_lost or index > self._delivery.index:
            next_offset = self._incoming.receive(sender, request)
        if next_offset is not None:
            self._answer_chunk(sender, request, request.id, next_offset)

    def _answer_chunk(
        self, to: NodeId, request: InstallSnapshot, request_id: int, next_offset: int
    ) -> None:
        # Committed entries may still be on their way to this server's disk.
        is_whole = request.term == self.current_term and next_offset == request.size
        promise = self._persistence.promise_of_entries(request.snapshot.index if is_whole else 0)
        answer = InstallSnapshotAnswer(request_id, self.current_term, next_offset)
        self._outbox.send_after(promise, to, answer)

    def _ask_for_snapshot(self, leader: NodeId, request_id: int) -> None:
        answer = SnapshotNeeded(request_id, self.current_term, self.snapshot.index)
        self._outbox.send_after(self._persistence.promise_of_vote(), leader, answer)

    def _install_snapshot(self, snapshot: SnapshotMetadata, size: int) -> None:
        """Adopts a received snapshot that is on disk, even if its sender no longer leads.

        It has replaced the older snapshot there, and Raft's snapshot is always the disk's newest.
        If entries have overtaken it meanwhile, it counts as a snapshot taken here.
        """
        if snapshot.index <= self._delivery.index and not self._snapshot_is_lost:
            self.compact(snapshot, size, self._now)
            return
        # "8. Reset state machine using snapshot contents (and load snapshot's cluster
        # configuration)" (Figure 13).
        self._snapshot_is_lost = False
        self._delivery.install(snapshot)
        self.commit_index = max(self.commit_index, snapshot.index)
        self._persistence.compact(snapshot, size)
        self._outbox.release()

    # ------------------------------------------------------------------ reads and forwarding

    def _receive_read_index(self, sender: NodeId, request: ReadIndex) -> None:
        if not isinstance(self._role, Leader):
            self._outbox.send(sender, ReadIndexAnswer(request.id, self.current_term, None))
            return
        read = RemoteRead(sender, request.id)
        if self.has_committed_in_term and self._role.is_confirmed_by_request_of(sender):
            self._serve_read(self._role, read, self._role.read_index(self.commit_index))
        else:
            self._role.reads.add(read)

    def _serve_reads(self, leader: Leader) -> None:
        self._serve_confirmed_reads(leader)
        if self.has_committed_in_term:
            leader.begin_read_round(self.commit_index, self._now)
        if self.configuration.majority == 1:  # the leader alone may confirm the new round
            self._serve_confirmed_reads(leader)

    def _serve_confirmed_reads(self, leader: Leader) -> None:
        for read in leader.take_confirmed_reads():
            self._serve_read(leader, read, leader.reads.read_index)

    def _serve_read(self, leader: Leader, read: Read, read_index: int) -> None:
        if type(read) is LocalRead:
            self._ready_reads.append(ReadyRead(read.ticket, read_index))
        else:
            time_ms = leader.time_ms(self._now)
            answer = ReadIndexAnswer(read.request_id, self.current_term, read_index, time_ms)
            self._outbox.send(read.origin, answer)
            leader.expects_read(
                read.origin, read_index=read_index, commit_index=self.commit_index, now=self._now
            )

    def _receive_forward(self, sender: NodeId, request: Forward) -> None:
        if isinstance(self._role, Leader):
            self._forwarded.append(ForwardedProposal(sender, request.id, request.data))
        else:
            self._outbox.send(sender, ForwardAnswer(request.id, self.current_term, None))

    def _receive_read_index_answer(self, answer: ReadIndexAnswer) -> None:
        if answer.term < self.current_term and (answer.read_index or 0) > self.commit_index:
            return  # the index may be an offer that this term's log never reaches
        if answer.time_ms and answer.term == self.current_term:
            self._clock.read(answer.time_ms, self._now, term=answer.term)
        self._ready_reads.extend(self._remote.read_answered(answer))

    def _receive_forward_answer(self, answer: ForwardAnswer) -> None:
        self._forward_outcomes.extend(self._remote.forward_answered(answer, self._now))

    def _expire_forwards(self) -> None:
        if self._remote.has_forwards:
            lost = self._remote.expire_forwards(self.leader, self.current_term, self._now)
            self._forward_outcomes.extend(lost)

    # ------------------------------------------------------------------ time

    def _extend_deadlines(self, entry: Entry) -> None:
        """Extends the election timeouts, because every server will be busy with a large entry.

        If the leader's process ends meanwhile, its links break, and an election begins at once.
        """
        self._large_index = entry.index
        self._extension_us = len(entry.data) // LEAST_HANDLING_BYTES_PER_US
        self._extended_until = self._now + 4 * self._extension_us

    def _expire_extension(self) -> None:
        """Ends the extension once all servers have had time to apply the entry."""
        # A follower whose answers are lost never learns that the entry is committed.
        is_left_out = self.commit_index < self._large_index <= self.majority_applied
        if self._delivery.index < self._large_index and not is_left_out:
            self._extended_until = self._now + 4 * self._extension_us
        elif self._now >= self._extended_until:
            self._extension_us = 0

    def _observe(self, now: int) -> None:
        """Advances the time, and discards state that a pause of this process has made stale.

        A leader that did nothing for an election timeout, although heartbeats were due, was stopped
        and has probably been replaced. It steps down before it handles messages that queued up
        meanwhile. A follower far past its election deadline restarts its timer, because messages
        from the leader may be queued. A candidate becomes a follower, because votes in the queue
        belong to an old election.
        """
        assert now >= self._now, "the clock is monotonic"
        timeout = self._election_timeout_us
        silent_for = now - self._now
        self._now = now
        if not isinstance(self._role, Leader):
            if now - self._role.election_deadline > timeout:
                if not isinstance(self._role, Follower):
                    self._become_follower()
                self._role.election_deadline = self._new_election_deadline()
        elif (
            silent_for > timeout + self._extension_us
            and self._settings.check_quorum
            and self._peers()
        ):
            self._become_follower()
            self._clock.distrust()
