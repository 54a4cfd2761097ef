"""One node's copy of a replicated state machine: Raft, the state, and the pending requests.

A replica does no I/O. Its driver passes in messages, completed disk writes and the time, and
performs the work that `take_ready` returns. The layer above submits operations and reads, each with
an identifying ticket, and gets a report for each ticket from `take_reports`. A submission is a
single attempt. The layer above may retry the operation, and the session ensures that it takes
effect only once.

Snapshots of the state keep the log short. The driver writes and reads them part by part.

A long entry or read runs in time slices, one per turn (`tasks`). Raft keeps running between the
slices. A snapshot from the leader waits until the entry has finished.

Some state machines must not change while a snapshot or a digest is reading them. Their entries are
*held* meanwhile: they are replicated and committed as usual, but applied only afterwards. The
entries of any machine are held if the old values kept for the reader exhaust the memory.

A replica may discard its state before it restores the leader's snapshot, so that it never needs
memory for both. That snapshot is already verified and durable, and the log no longer leads on from
the old state. The discarded state counts as busy, so reads wait for the restored one.

An application's state machine may fail in the middle of an entry (`failures`). Its commands cannot
be rolled back, so the state before that entry is *rebuilt* from the snapshot and the log. Until
then the failed state stays in place and counts as busy, so that no read sees an older state.
"""

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.codec.batch import BatchOperation
from quorate.protocol.levels import Since
from quorate.raft.configuration import ChangeRefusal, Configuration, NodeId
from quorate.raft.core import Raft
from quorate.raft.deadlines import earliest
from quorate.raft.entry import Entry, EntryKind, encode_date
from quorate.raft.messages import PeerMessage, ReadIndex, ReplicaReport, StepReport
from quorate.raft.ready import Envelope, ReadyFields, ReceivedChunk
from quorate.raft.server_state import ServerState
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.catch_up import ProgressSaver, SnapshotOffers
from quorate.replica.checksums import Window, checksum_of
from quorate.replica.digester import ContentsHash, Digester
from quorate.replica.expiry import ExpiryEntries, OverdueReads
from quorate.replica.failures import FailureGuard
from quorate.replica.flow import FlowControl
from quorate.replica.history import ApplyHistory
from quorate.replica.outcomes import ReadReady, Report
from quorate.replica.pace import Pace
from quorate.replica.pressure import MemoryPressure
from quorate.replica.reads import IndexedReads, ReadsBeforeWrites
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, StateInUse, encode_level
from quorate.replica.settings import NEVER, ReplicaLimits, SnapshotSettings
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.replica.submissions import Submissions, operation_bytes
from quorate.replica.tasks import Tasks
from quorate.slices import SliceTimer
from quorate.storage.identity import ReportedFailure
from quorate.storage.snapshots import SnapshotPart, StoredSnapshot

REPEATED_HERE_BYTES: Final = 16 * 1024
"""A retried write of at least this size is answered from its session, without a new entry.

Smaller retries go into the log again, which keeps their session alive.
"""
LEVEL_1_BYTES: Final = 8 * 1024 * 1024 + 1024
"""The largest operation at level 1, where a client's request has no more than 8 MiB."""

SHORT_WALK_US: Final = 100_000
"""Commands simply wait for a snapshot or a digest of a class that takes less time than this."""

_REVIEW_PERIOD_US: Final = 100_000
_COMPARISON: Final = EntryKind.COMPARISON


@mypyc_attr(free_list_len=1)
class ReplicaReady:
    """Work for the driver; each list is in order."""

    def __init__(
        self,
        of_raft: ReadyFields,
        snapshot_part: SnapshotPart | None = None,
        restore_from: SnapshotMetadata | None = None,
    ) -> None:
        messages, write, chunks, received = of_raft
        self.messages = messages
        """Send these to other nodes immediately."""
        self.write = write
        """Make this durable, then call `Replica.persisted`."""
        self.chunks_to_send = chunks
        """Read these chunks of the local snapshot and send them; see `ChunkToSend`."""
        self.received_chunks = received
        """Write these chunks of the leader's snapshot, then call `Replica.chunk_written` for
        each."""
        self.snapshot_part = snapshot_part
        """Write this, then call `Replica.snapshot_written` or `snapshot_failed`."""
        self.restore_from = restore_from
        """Read the newest snapshot, which is this one or a later one, and pass its sections to
        `Replica.restore`, in order."""
        self.failure: ReportedFailure | None = None
        """Make this durable before doing anything else."""


class Replica[QueryT, ResultT]:
    """One node's replica. Attributes are read-only, except for `tasks`, `digester` and `guard`.

    Args:
        raft: the consensus core; only this replica may change it from now on.
        timer: decides where slices end. Without a timer, all work is done at once.
        holds_entries: whether the state must not change while its sections are fetched.
        discards_state: whether to free the state before restoring a snapshot, instead of after.
        read_cpu_us: returns the thread's CPU time, to estimate how long a replay would take.
    """

    def __init__(  # noqa: PLR0913 - keywords with defaults
        self,
        raft: Raft,
        new_state: Callable[[], ReplicatedState[QueryT, ResultT]],
        limits: ReplicaLimits | None = None,
        *,
        snapshots: SnapshotSettings | None = None,
        raft_state_bytes: int = 0,
        timer: SliceTimer | None = None,
        new_hash: Callable[[], ContentsHash] | None = None,
        holds_entries: bool = False,
        discards_state: bool = False,
        pressure: MemoryPressure | None = None,
        read_cpu_us: Callable[[], int] = int,
    ) -> None:
        self.raft: ServerState = raft
        self.pressure = pressure or MemoryPressure()
        snapshots = snapshots or SnapshotSettings()
        self.taker = SnapshotTaker(snapshots, self.pressure)
        self.tasks = Tasks(timer, self.taker, read_cpu_us)
        limits = limits or ReplicaLimits()
        self.pace = Pace(raft, self.tasks, self.taker, limits.max_lag_us)
        self.history = ApplyHistory()
        self.flow = FlowControl(raft, self.history)
        self._review_at = 0
        self._term = raft.current_term
        self._saver = ProgressSaver(self.taker, period_us=2 * limits.max_lag_us)
        self._offers = SnapshotOffers(raft, self.history, self.taker, max_lag_us=limits.max_lag_us)
        self._takes_snapshots = snapshots.max_raft_state != NEVER
        self.checksums = Window()
        self.digester = Digester(raft.me, self.taker, new_hash, (raft.last_index, raft.last_term))
        self.guard: FailureGuard | None = None
        """Set before the first turn, if the replica runs an application's state machine."""
        self._peer_reports: dict[NodeId, bytes] = {}
        self._step_reports: dict[NodeId, StepReport] = {}
        self._new_state = new_state
        self._rebuilt: ReplicatedState[QueryT, ResultT] | None = None
        self._rebuilt_from = 0  # the index of the snapshot with which the rebuild began
        self.raft_state_bytes = raft_state_bytes
        """How much Raft state the disk holds."""
        self.moved_at: int | None = None
        """When a part of a large message was last received from a peer or delivered to one."""
        self.linked_at_index = 0
        """The commit index when a connection with a peer was last made, as after its restart."""
        self._raft = raft
        self._in_use = StateInUse(new_state)
        self._portion: tuple[Entry, ...] = ()  # the entries being applied
        self._holds_entries = holds_entries
        self._discards_state = discards_state
        self._has_caught_up = False
        self._is_recovering = False  # from a restore until the state is as new as a majority's
        self._wants_commits = False
        self._restore_from: SnapshotMetadata | None = None
        self._keys_may_expire = self._in_use.state.latest_level >= Since.DATES
        self._expiry: ExpiryEntries[QueryT, ResultT] = ExpiryEntries(raft)
        self._submissions = Submissions(raft, limits)
        self._reads: IndexedReads[QueryT] = IndexedReads()
        self._overdue: OverdueReads[QueryT, ResultT] = OverdueReads(self._reads)
        self._reads_before_writes: ReadsBeforeWrites[QueryT, ResultT] = ReadsBeforeWrites()

    @property
    def state(self) -> ReplicatedState[QueryT, ResultT]:
        """The state as of the last entry applied; read-only."""
        return self._in_use.state

    @property
    def coming_level(self) -> int:
        """The feature level of the state, or of a snapshot that is being restored."""
        return self._in_use.level

    def query(self, query: QueryT) -> ResultT:
        """Answers a query from the current state, which must not be busy."""
        assert not self.tasks.is_busy, "the state may be half changed"
        return self._in_use.state.query(query)

    def is_working(self, now: int) -> bool:
        """Whether long commands keep this node or its leader busy, while this node keeps up.

        In that case clients should wait instead of moving to another node.
        """
        return (
            self.pace.is_working(now)
            and self._has_caught_up
            and not self.tasks.awaits_snapshot
            and self.state.last_applied >= self._raft.log_start.index
        )

    def saves_round_trip(self, now: int) -> bool:
        """Whether this follower can answer reads and writes after one round trip to the leader."""
        return (
            self._raft.commits_early(now)
            and self._has_caught_up
            and not (self._is_recovering or self.pace.is_far_behind or self._is_holding)
        )

    # ------------------------------------------------------------------ operations and reads

    def submit(self, ticket: int, operation: BatchOperation) -> None:
        """Submits an operation once. One `Outcome` with this ticket follows.

        A large write that was already executed is answered from its session: another entry would
        carry it to all nodes again.

        A very large write is not proposed before this node has applied the entry that sets level 2,
        because level 1 does not allow it.
        """
        size = operation_bytes(operation)
        may_answer = size >= REPEATED_HERE_BYTES and not self.tasks.awaits_snapshot
        earlier = self.state.earlier_result(operation) if may_answer else None
        if size > LEVEL_1_BYTES and self.state.level < Since.LARGE_VALUES:
            self._submissions.refuse(ticket)
        elif earlier is None:
            self._submissions.add(ticket, operation, size)
        else:
            self._submissions.complete(ticket, earlier)

    def read(self, ticket: int, query: QueryT | None) -> None:
        """Requests a linearizable read. A `ReadReady` follows when a leader has confirmed it.

        Without a query it only brings the state up to date.
        """
        self._reads.add(ticket, query)

    def read_before_write(self, ticket: int, query: QueryT, *, session: int, seq: int) -> None:
        """Requests a read right before a write of this node's session, submitted next.

        A `ReadAnswered` follows if this node applies the write.
        """
        self._reads_before_writes.add(ticket, query, session=session, seq=seq)

    def cancel_read(self, ticket: int) -> None:
        """Drops a read that needs no answer any more."""
        self._reads.cancel(ticket)
        self._overdue.cancel(ticket)

    @property
    def has_room(self) -> bool:
        """Whether more operations should be submitted now; see `Submissions.has_room`."""
        is_walk_behind = self.taker.is_behind or self.pressure.is_exhausted
        return self._submissions.has_room and not is_walk_behind and not self.flow.is_paused

    @property
    def is_in_debt(self) -> bool:
        """Whether the leader's flow control admits only quick writes now."""
        return self._raft.is_leader_in_debt

    @property
    def has_proposals(self) -> bool:
        """Whether `propose` would propose or forward anything now."""
        return self._submissions.has_proposals

    @property
    def has_outcomes(self) -> bool:
        """Whether the outcome of an operation is known and not reported yet."""
        return self._submissions.has_outcomes

    def propose(self, now: int) -> None:
        """Puts the submitted operations into the log, or forwards them to the leader."""
        self._submissions.propose(now)

    def take_reports(self, now: int) -> list[Report]:
        """Applies committed entries; returns the reports on operations and reads."""
        tasks = self.tasks
        self._set_time(now, is_needed=self._expiry.next_deadline_ms is not None)
        reads: list[ReadReady] = []
        while True:
            ticket = self._reads.request_index()
            if ticket is not None:
                self._raft.read(ticket, now)
                self._expiry.note_read()
            self._handle_events(now)
            if self._reads.has_confirmed:
                reads += self._reads.take_ready(self.state.last_applied)
            if not self._reads.needs_index:
                break
        if reads:
            self._set_time(now, is_needed=self._expiry.next_deadline_ms is None)
            readable = None if tasks.is_busy else self.state
            reads = self._overdue.hold_back(
                reads, readable, time_ms=self._raft.time_ms(now), now=now
            )
        self._submissions.interrupt_if_deposed()
        state, pace = self.state, self.pace
        self._raft.report_applying(is_applying=state.is_entry_open)
        if now >= self._review_at:
            self._review_lag(now)
        elif self.flow.is_limiting:
            self._update_flow(now)
        if tasks.is_busy or now >= pace.check_at or self._raft.leader_stalled_ms:
            pace.update(now, last_applied=state.last_applied, is_entry_open=state.is_entry_open)
        if state.is_entry_open or pace.are_writes_stalled or self._is_holding:
            self._raft.postpone_forwards(now)
        if self._keys_may_expire:
            self._expiry.update(state, is_held=self._is_held(state.last_applied + 1))
        reports = self._submissions.take_outcomes()
        reports += reads
        if self._reads_before_writes.has_answered:
            reports += self._reads_before_writes.take_answered()
        return reports

    def _review_lag(self, now: int) -> None:
        self._review_at = now + _REVIEW_PERIOD_US
        raft, applied = self._raft, self.state.last_applied
        self._update_flow(now)
        if not self._takes_snapshots:
            return
        has_backlog = self.pace.is_far_behind and applied < raft.commit_index
        gets_snapshot = self.is_restoring or raft.receiving is not None
        is_replaying = has_backlog and not gets_snapshot
        self._saver.update(now, is_restoring=self.is_restoring, is_replaying=is_replaying)
        if not self._holds_entries:  # otherwise the leader's snapshot would delay all clients
            self._offers.update(
                now,
                last_applied=applied,
                snapshot_us=self._saver.snapshot_us,
                is_majority_current=self.flow.is_majority_current,
            )

    def _update_flow(self, now: int) -> None:
        applied = self.state.last_applied
        if not self.is_restoring:
            self.history.mark(applied, now)
        self.flow.update(now, last_applied=applied)
        self._raft.report_debt(is_in_debt=self.flow.is_in_debt)

    def _handle_events(self, now: int) -> None:
        if self.guard is not None:
            self.guard.review()
            self._raft.read_ahead(is_needed=self.guard.held_from is not None)
            if self._can_rebuild():
                self._rebuild(now)
        may_apply = (
            self.tasks.may_apply or self.tasks.awaits_snapshot or self._is_rebuild_overtaken()
        )
        snapshot, wanted, committed, reads, forwarded, outcomes = self._raft.take_event_fields(
            now, can_apply=may_apply and not self._is_holding, can_propose=not self.flow.is_paused
        )
        if snapshot is not None:
            self._begin_restoring(snapshot, now)
        if wanted:
            self.taker.want()
        for outcome in outcomes:  # before the entries, which may end later batches
            self._submissions.forward_ended(outcome)
        if committed:
            self._apply_portion(committed, now)
        for read in reads:
            self._reads.confirm(read.index)
        if self._term != self._raft.current_term:
            self._term = self._raft.current_term
            self._reads.renew(self._raft.commit_index)
        for proposal in forwarded:
            self._submissions.propose_forwarded(proposal, now)

    @property
    def _is_holding(self) -> bool:
        """Whether entries are held for a snapshot, a digest or a ruling.

        A snapshot from the leader ends the wait.
        """
        waits_for_walk = self._holds_entries or self.pressure.is_exhausted
        if self.guard is None and not waits_for_walk:
            return False
        applied = self.state.last_applied
        is_walked = waits_for_walk and self._is_walking
        return (is_walked or self._is_held(applied + 1)) and self._raft.snapshot.index <= applied

    def delays_commands(self, now: int) -> bool:
        """Whether committed entries wait for a snapshot or digest that is no longer a short one."""
        if not (self._holds_entries and self._is_walking):
            return False
        digester = self.digester
        walked_us = digester.duration_us if digester.is_walking else now - self.taker.began_at
        return walked_us >= SHORT_WALK_US and self.state.last_applied < self._raft.commit_index

    @property
    def _is_walking(self) -> bool:
        return self.taker.is_walking or self.digester.is_walking

    def _is_held(self, index: int) -> bool:
        """Whether an entry must wait for a ruling or, for a replicated class, to become durable."""
        if self.guard is None:
            return False
        held_from, raft = self.guard.held_from, self._raft
        if held_from is not None and index >= held_from:
            return True
        is_unsaved = raft.durable_index < index <= raft.commit_index
        return is_unsaved and self._holds_entries and self.state.level >= Since.RULINGS

    def _set_time(self, now: int, *, is_needed: bool) -> None:
        """Sets the current time for reads of times to live and consumer idle times.

        Only an entry's time can expire a key, so no read gets ahead of the log.
        """
        if is_needed and not self.tasks.is_busy:
            self.state.set_time(self._raft.time_ms(now))

    def _apply_portion(self, entries: tuple[Entry, ...], now: int) -> None:
        """Applies entries until the slice is over, and hands the rest back to Raft."""
        self._portion = entries
        self.tasks.apply(self._apply_entries, now)
        self._portion = ()  # so a paused task stops after its current entry
        state, raft = self.state, self._raft
        begun = state.last_applied + state.is_entry_open
        if begun < entries[-1].index:
            raft.return_entries(after=begun)
        if not self._has_caught_up:
            self._has_caught_up = begun == raft.commit_index
        if self._is_recovering:
            self._is_recovering = begun < max(raft.commit_index, raft.majority_applied)

    def _apply_entries(self) -> None:
        state, portion, guard = self.state, self._portion, self.guard
        for entry in portion:
            if guard is None:
                results = state.apply(entry, self._reads_before_writes)
            elif self._is_held(entry.index):
                return
            else:
                guarded = guard.apply(state, entry, self._reads_before_writes)
                if guarded is None:
                    self.tasks.set_lacks_state(lacks_state=True)
                    return
                results = guarded
            self._submissions.applied(entry, results)
            steps = state.entry_steps
            self.taker.applied(entry, steps)
            self.history.count(steps=steps, size=len(entry.data))
            self.checksums.add(entry.index, checksum_of(entry, results, state.entry_reply_bytes))
            if entry.kind is _COMPARISON:
                self.digester.begin(entry, state.snapshot)
                if self._is_holding:
                    return
            if entry is portion[-1] or self._portion is not portion or self.tasks.is_slice_over():
                return

    # ------------------------------------------------------------------ after a failure

    def _is_rebuild_overtaken(self) -> bool:
        """Whether a snapshot from the leader can replace the failed state."""
        return self.tasks.lacks_state and not self.tasks.is_paused and self._raft.awaits_restore

    def _can_rebuild(self) -> bool:
        if not self.tasks.lacks_state or self.tasks.is_paused or self._is_rebuild_overtaken():
            return False
        if self._rebuilt is None or self._rebuilt_from < self._raft.snapshot.index:
            return self.taker.snapshot_under_way is None  # a snapshot would truncate the log
        return self._rebuilt.is_restored or self._rebuilt_from == 0

    def _rebuild(self, now: int) -> None:
        """Continues rebuilding the state as it was before the failed entry.

        A newer snapshot replaces the entries that the rebuild needs, so the rebuild starts over.
        """
        rebuilt, applied, snapshot = self._rebuilt, self.state.last_applied, self._raft.snapshot
        if rebuilt is None or self._rebuilt_from < snapshot.index:
            self._rebuilt, self._rebuilt_from = self._new_state(), snapshot.index
            if snapshot.index > 0:
                self._restore_from = snapshot
        elif rebuilt.last_applied < applied:
            self.tasks.apply(self._replay_entries, now)
        else:
            self._in_use.replace(rebuilt, now)
            self._rebuilt = None
            self._raft.return_entries(after=rebuilt.last_applied)
            self.tasks.set_lacks_state(lacks_state=False)
            self.taker.want()  # avoids a long replay if the same input fails again

    def _replay_entries(self) -> None:
        rebuilt, guard = self._rebuilt, self.guard
        assert rebuilt is not None
        assert guard is not None
        while self._raft.snapshot.index <= rebuilt.last_applied < self.state.last_applied:
            guard.apply(rebuilt, self._raft.committed_entry(rebuilt.last_applied + 1), None)
            if self.tasks.is_slice_over():
                return

    def propose_ruling(self, ruling: bytes, now: int) -> None:
        """Proposes an encoded `failures.Ruling`, if this node leads."""
        self._raft.propose(ruling, now, kind=EntryKind.RULING)

    def take_step_reports(self) -> dict[NodeId, StepReport]:
        """Returns each node's latest report since the last call."""
        reports, self._step_reports = self._step_reports, {}
        return reports

    # ------------------------------------------------------------------ the other nodes

    def receive(self, sender: NodeId, message: PeerMessage, now: int) -> bool:
        """Handles a peer's message, and returns whether the driver must run a turn.

        Most messages to a leader need no turn.
        """
        if type(message) is ReplicaReport:
            self._peer_reports[sender] = message.data
            return False
        if type(message) is StepReport:
            if self.guard is not None:
                self._step_reports[sender] = message
            return True
        if type(message) is ReadIndex:
            self._expiry.note_read()
        raft = self._raft
        term, leader = raft.current_term, raft.leader
        raft.receive(sender, message, now)
        return raft.has_ready or raft.current_term != term or raft.leader != leader

    def take_peer_reports(self) -> dict[NodeId, bytes]:
        """Returns the data of each node's latest `ReplicaReport` since the last call."""
        reports, self._peer_reports = self._peer_reports, {}
        return reports

    def allow_offers(self, *, are_allowed: bool = True) -> None:
        """Turns commit offers on or off. The replica's reads work with both."""
        self._raft.allow_offers(are_allowed=are_allowed)

    def link_changed(self, peer: NodeId, *, up: bool, now: int) -> None:
        """Reports that a connection with another node was made or lost."""
        self._raft.link_changed(peer, up=up, now=now)
        if up:
            self.linked_at_index = self._raft.commit_index

    def link_carries(self, peer: NodeId, *, is_carrying: bool, now: int) -> None:
        """Reports that a large message to another node is on its way, or was delivered."""
        self._raft.link_carries(peer, is_carrying=is_carrying, now=now)

    def sign_of_life(self, peer: NodeId, now: int) -> None:
        """Reports that a part of a large message was received from a peer or delivered to it."""
        self.moved_at = now
        self._raft.sign_of_life(peer, now)

    def allow_candidacy(self, *, is_allowed: bool) -> None:
        """Sets whether this node may stand for election."""
        self._raft.allow_candidacy(is_allowed=is_allowed)

    def want_commits(self, *, is_wanted: bool) -> None:
        """Sets whether this node, as a follower, asks to learn of each commit promptly."""
        self._wants_commits = is_wanted
        self._raft.want_commits(is_wanted=is_wanted)

    @property
    def awaits_commits(self) -> bool:
        """Whether reads or listeners on this node wait for entries to be applied."""
        return self._wants_commits or self._reads.has_reads

    def abstain(self, *, is_abstaining: bool) -> None:
        """Sets whether this node stays out of elections while its log is empty."""
        self._raft.abstain(is_abstaining=is_abstaining)

    def quarantine(self) -> None:
        """Stops this node from passing its state to others; see `Raft.quarantine`."""
        self._raft.quarantine()
        self._submissions.interrupt(except_term=None)  # their results would come from this state

    def set_quarantined_peers(self, peers: list[NodeId]) -> None:
        self._raft.set_quarantined_peers(peers)

    def change_configuration(self, configuration: Configuration, now: int) -> ChangeRefusal | None:
        """Changes the members of the cluster, if this node leads; returns the refusal, if any."""
        outcome = self._raft.change_configuration(configuration, now)
        return outcome if isinstance(outcome, ChangeRefusal) else None

    def set_date(self, date_ms: int | None, now: int) -> None:
        """Records the Unix time on which a majority of the clocks agrees; None if none does."""
        self._raft.set_date(date_ms, now)

    def correct_date(self, date_ms: int, now: int, *, shifts_deadlines: bool) -> None:
        """Proposes a correction of the cluster's Unix time, if this node leads; see `Calendar`."""
        kind = EntryKind.DATE if shifts_deadlines else EntryKind.NO_OP
        self._raft.propose(encode_date(date_ms), now, kind=kind)

    def set_preference(self, data: bytes, now: int) -> bool:
        """Proposes the preferred leaders. Returns whether the entry was proposed."""
        return self._raft.propose(data, now, kind=EntryKind.PREFERENCE) is not None

    def set_level(self, change: LevelChange, now: int) -> None:
        """Proposes a new feature level, if this node leads."""
        self._raft.propose(encode_level(change), now, kind=EntryKind.LEVEL)

    def declare(self, declaration: bytes, now: int) -> bool:
        """Proposes a machine version (`VersionedMachine`). Returns whether it was proposed."""
        return self._raft.propose(declaration, now, kind=EntryKind.VERSION) is not None

    def begin_round(self, data: bytes, now: int) -> None:
        """Makes the nodes compute a digest of their contents, if this node leads; see `rounds`."""
        self._raft.propose(data, now, kind=EntryKind.COMPARISON)

    def successor(self, now: int) -> NodeId | None:
        """Returns the best candidate to take over leadership; None if there is none."""
        return self._raft.successor(now)

    def successor_ahead(self, now: int) -> NodeId | None:
        """Returns a node that has applied more than this leader; None if there is none."""
        return self._raft.successor_ahead(now)

    @property
    def replays_backlog(self) -> bool:
        """Whether this node leads, and has yet to apply much of the log of earlier terms."""
        return self._raft.replays_backlog

    def transfer_leadership(self, to: NodeId, now: int) -> bool:
        """Begins to hand leadership over to another voter; returns False if that is impossible."""
        return self._raft.transfer_leadership(to, now)

    # ------------------------------------------------------------------ the disk

    def persisted(self, number: int, now: int, *, raft_state_bytes: int) -> None:
        """Reports that disk write `number` is durable, along with the Raft state's size."""
        self.raft_state_bytes = raft_state_bytes
        self._raft.persisted(number, now)

    def request_snapshot(self) -> None:
        """Requests a snapshot of the current state, whether one is due or not."""
        self.taker.want_at_once()

    def hold_log(self, *, after: int) -> None:
        """Retains the entries after an index for an archive; see `Raft.hold_log`."""
        self._raft.hold_log(after=after)

    def snapshot_written(self, stored: StoredSnapshot | None, now: int) -> None:
        """Reports that a part is written; with `stored`, that the whole snapshot is durable."""
        self.taker.written(now)
        if stored is not None:
            self._raft.compact(stored.metadata, stored.size, now)

    def snapshot_failed(self, now: int) -> None:
        """Reports that the disk had no space for a part, and the whole snapshot was removed."""
        self.taker.failed(now)

    def snapshot_damaged(self, index: int, now: int) -> None:
        """Reports that the snapshot at this index was found damaged while reading a chunk."""
        self._raft.snapshot_damaged(index, now)

    def chunk_written(self, chunk: ReceivedChunk, next_offset: int, now: int) -> None:
        """Reports that a chunk of the leader's snapshot is written; see `Raft.chunk_written`."""
        self._raft.chunk_written(chunk, next_offset, now)

    def restore(self, section: bytes, now: int) -> None:
        """Restores the next section of the snapshot named by `ReplicaReady.restore_from`.

        Raises:
            ValueError: the bytes are not the next section.
        """
        if self.is_restore_superseded:
            return
        if self._rebuilt is not None:
            self._rebuilt.restore(section)
        elif self._in_use.restore(section, now):
            if self.tasks.lacks_state:
                self.tasks.set_lacks_state(lacks_state=False)
            self._raft.snapshot_restored(self.state.last_applied, now)

    @property
    def is_restoring(self) -> bool:
        """Whether a snapshot is being restored. No entry is applied until that is done."""
        return self._in_use.is_restoring

    @property
    def is_restore_superseded(self) -> bool:
        """Whether sections are ignored, because `restore_from` will name a newer snapshot."""
        return self._restore_from is not None

    @property
    def restored_bytes(self) -> int:
        """How many bytes of the snapshot being restored have been read."""
        return self._in_use.restored_bytes

    def _begin_restoring(self, snapshot: SnapshotMetadata, now: int) -> None:
        self.taker.abandon()
        self.digester.abandon()
        self.history.clear()
        self._rebuilt = None
        self._in_use.begin_restoring(now)
        self._restore_from = snapshot
        self._is_recovering = True
        if self._discards_state and self.state.last_applied > 0:
            self._in_use.discard(now)
            self.tasks.await_snapshot()

    # ------------------------------------------------------------------ the driver's turn

    def wake(self, now: int) -> None:
        """Handles timers that are due."""
        self._raft.wake(now)
        self._expiry.wake(self.state, now)
        self._overdue.wake(now)

    def deadline(self) -> int | None:
        """Returns when to call `wake` and `take_ready` next, at the latest."""
        if self.tasks.is_running:
            has_work = self.tasks.is_paused or self._can_rebuild()
            return self.tasks.paused_at if has_work else self._raft.deadline(can_apply=False)
        due = earliest(self._raft.deadline(can_apply=not self._is_holding), self._expiry.deadline())
        if self.flow.is_in_debt:
            due = earliest(due, self._review_at)
        return earliest(earliest(due, self._overdue.retry_at), self.snapshot_deadline())

    def snapshot_deadline(self) -> int | None:
        """Returns when snapshots, a digest or old states need the next turn."""
        due = self._in_use.deadline()
        if due is not None or self.is_restoring:
            return due
        return self.digester.due_at if self.digester.is_walking else self.taker.deadline()

    @property
    def has_ready(self) -> bool:
        """Whether there is something to do, apart from timers."""
        return self._raft.has_ready

    @property
    def has_urgent(self) -> bool:
        return not self._raft.is_leader and self._raft.has_urgent

    def take_urgent(self, now: int) -> ReplicaReady | None:
        """Returns the follower's work that the leader is waiting for; None if there is none.

        Call this before `take_reports`, until it returns None. Applying entries is less urgent,
        because the leader does not wait for that.
        """
        return ReplicaReady(self._raft.take_ready_fields(now)) if self.has_urgent else None

    def take_messages(self) -> list[Envelope]:
        """Returns the messages that need no turn; see `Raft.take_messages`."""
        return self._raft.take_messages()

    def take_ready(self, now: int) -> ReplicaReady:
        """Returns the work for the driver. The driver must have started all earlier work."""
        of_raft = self._raft.take_ready_fields(now)
        ready = ReplicaReady(of_raft, self.take_snapshot_part(now), self.take_restore())
        if self.guard is not None:
            ready.failure = self.guard.take_unsaved()
        return ready

    def take_restore(self) -> SnapshotMetadata | None:
        """Returns the snapshot to restore, once, as soon as there is room for it."""
        if self._restore_from is None:
            return None
        while self._discards_state and self._in_use.has_old:
            if self.tasks.is_slice_over():
                return None
            self._in_use.dismantle_old()
        snapshot, self._restore_from = self._restore_from, None
        return snapshot

    def take_snapshot_part(self, now: int) -> SnapshotPart | None:
        """Returns the next part of a snapshot to write, and begins a snapshot that is due."""
        if self.tasks.is_running:
            return None
        self._in_use.free_old(now)
        part = None if self.is_restoring else self._advance_walks(now)
        self.pressure.update(now, is_walking=self._is_walking)
        return part

    def _advance_walks(self, now: int) -> SnapshotPart | None:
        is_damaged, snapshot_bytes = self._raft.snapshot_is_damaged, self._raft.snapshot_size
        may_be_due = is_damaged or self.taker.may_be_due(
            self.raft_state_bytes, snapshot_bytes=snapshot_bytes
        )
        if self.digester.is_walking:
            hurries = may_be_due or self._holds_entries or self.pressure.is_scarce
            self.digester.advance(now, hurries=hurries)
            if self._raft.is_leader and self.delays_commands(now):
                self.digester.drop_out()
        if not may_be_due or self.digester.is_walking:
            return None
        applied = self.state.last_applied
        has_new_entries = applied > self._raft.snapshot.index and self._raft.knows_members_at(
            applied
        )
        if has_new_entries or is_damaged:
            if is_damaged:
                self.taker.replace_damaged(now)
            # Ignore the log's size until the entries covered by the last snapshot are off the disk.
            size = self.raft_state_bytes if self._raft.log_start_is_durable else 0
            is_catching_up = self._is_recovering or self._raft.brings_up_a_follower
            if self.taker.is_due(
                size, now, is_catching_up=is_catching_up, snapshot_bytes=snapshot_bytes
            ):
                self.taker.begin(self._raft.snapshot_metadata(applied), self.state.snapshot())
            elif self._is_recovering:
                self.taker.mark_late()
        else:
            self.taker.cancel_request()
        return self.taker.take_part(now, has_backlog=applied < self._raft.commit_index)
