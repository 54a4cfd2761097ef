"""Tracks the requests that need other nodes: starts them, submits them, handles their outcomes.

Each request gets a `ReplySlot`, which holds its position among its connection's replies. The
request either starts immediately, or waits in the connection's backlog. It ends with the outcome
that the replica reports, or is abandoned (see `timeouts`).
"""

from collections import OrderedDict
from typing import Final

from quorate.kv.data.events.records import Event, WorkMeasured
from quorate.kv.reads import Query
from quorate.kv.work import TOO_MUCH_WORK
from quorate.node.calls.replies import (
    BEHIND_TOO_MUCH_WORK,
    NOT_EXECUTED,
    READ_OVERLOADED,
    READ_UNAVAILABLE,
    WRITE_OVERLOADED,
)
from quorate.node.calls.requests import (
    Read,
    ReadBeforeWrite,
    Request,
    SessionOperation,
    Write,
)
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.monitoring.meter import Meter
from quorate.node.requests.delayed_writes import HeldWrites, SlowWrites
from quorate.node.requests.node_writes import NodeWrites
from quorate.node.requests.own_session import OwnSession, PendingWrite
from quorate.node.requests.reads import PendingRead, PendingReads
from quorate.node.requests.relayed import PendingRelay, Relays
from quorate.node.requests.session_requests import PendingOperation, SessionOperations
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.client_libraries import UNNAMED, may_return_job
from quorate.protocol.levels import Since
from quorate.raft.deadlines import earliest

MAX_JOINED_BYTES: Final = 64 * 1024
"""Writes of a connection that arrive together are submitted as one up to this size."""
NO_CLIENT: Final = 0
"""The id of the connection to which the node's own writes belong."""
_TOO_MUCH_WORK: Final = TOO_MUCH_WORK.encode()


PendingRequest = PendingWrite | PendingOperation | PendingRead | PendingRelay


class PendingRequests(NodePart):
    """All unanswered requests of a node. The attributes are read-only."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.unanswered: OrderedDict[ReplySlot, PendingRequest | None] = OrderedDict()
        """The requests in deadline order. The value is None while a request is in its backlog."""
        self.reads = PendingReads(parts, self.unanswered)
        self.slow_writes = SlowWrites()
        self.held_writes = HeldWrites(parts.replica.pace)
        self.refusal: bytes | None = None
        self.is_busy = False
        """Whether long commands keep the node busy."""
        self.busy_at = -1
        """When `is_busy` was last true."""
        self.is_leaving = False
        self.own_session = OwnSession(
            parts.identity.node,
            parts.identity.boot,
            parts.limits,
            parts.info.data_id,
            encode_reply=parts.service.encode_reply,
            started_s=parts.info.started_ms // 1000,
        )
        self._replica = parts.replica
        self._tickets = parts.tickets
        self._limits = parts.limits
        self._memory = parts.get(ConnectionTable).memory
        self.node_writes = NodeWrites(self.own_session, self.no_client())
        self._operations = SessionOperations(
            parts.limits, parts.service.encode_reply, parts.get(Meter).answers.inner
        )
        self._refusals = parts.get(Meter).refusals
        self._relays = parts.get(Relays)
        self._refused_reads: list[ReplySlot] = []
        self._joinable: PendingWrite | None = None
        self._needs_commit_index = False
        self._can_submit = False
        self._has_leader = False
        self._throttled_at = 0  # the latest `Connection.throttled_at`
        parts.listen(self, WorkMeasured)

    def has_work(self, turn: Turn) -> bool:
        if self.unanswered or self.reads.new or self.node_writes.unanswered:
            return True
        if turn.can_submit != self._can_submit:  # `deadline` depends on it
            return True
        return self.own_session.is_due(turn.now)

    def is_idle(self) -> bool:
        return not self.unanswered and not self.node_writes.unanswered

    def advance(self, turn: Turn) -> None:
        self._update_gate(turn.now)

    def _update_gate(self, now: int) -> None:
        self.slow_writes.update_gate(now, is_in_debt=self._replica.holds_slow_writes)

    def take_event(self, event: Event, _now: int) -> None:
        assert isinstance(event, WorkMeasured)
        self.slow_writes.add_run(event.cost_key, event.steps)

    def note_condition(self, now: int, refusal: bytes | None) -> None:
        """Notes for this turn whether the node can serve, and whether it is busy."""
        self.refusal, self.reads.are_refused = refusal, refusal is not None
        self.is_busy = self._replica.is_working(now)
        if self.is_busy:
            self.busy_at = now
        if self.reads.parked and not self._replica.tasks.is_busy:
            self.reads.confirm_parked()

    def is_stalled(self, now: int) -> bool:
        """Whether a request that arrives now may have to wait for a long command."""
        pace = self._replica.pace
        return pace.are_writes_stalled or pace.is_held_up(now)

    def waits_for_long_command(self, now: int) -> bool:
        """Whether a long stall is the reason why requests get no answer."""
        replica = self._replica
        return replica.pace.is_held_up(now) and replica.is_working(now) and not self.is_leaving

    def leave(self) -> None:
        """Stops extending the deadlines of requests, because the node is shutting down."""
        self.is_leaving = True

    # ------------------------------------------------------------------ requests begin

    def begin_chunk(self) -> None:
        """Keeps the next writes from joining earlier ones, which arrived separately."""
        self._joinable = None

    def add(self, connection: Connection, request: Request, *, size: int, now: int) -> ReplySlot:
        """Begins a request, or puts it into the backlog if it has to wait; returns its slot."""
        if request.cost_keys and self.slow_writes.are_negligible(request.cost_keys):
            request.cost_keys = ()
        before = self._joinable
        if before is not None and self._join(before, connection, request, size):
            return before.slot
        slot = connection.new_slot(request, size=size, now=now)
        if (
            not connection.backlog
            and connection.may_begin(request)
            and not self.held_writes.hold(slot, now)
            and (not request.cost_keys or self._admit(request, slot, now))
        ):
            self._begin(request, slot)
        else:
            self.unanswered[slot] = None
            connection.backlog.append((request, slot))
        return slot

    def add_own(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, as if from a client that has disconnected."""
        return self.add(self.no_client(), Write(command), size=0, now=now)

    def no_client(self) -> Connection:
        """Returns a closed connection, for writes that come from no client."""
        answers = self.parts.get(Meter).answers
        connection = Connection(NO_CLIENT, self._limits, self._memory, answers, {})
        connection.is_gone = True
        return connection

    def add_first(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, ahead of the writes waiting to be submitted."""
        slot = self.add_own(command, now)
        self.own_session.move_last_to_front()
        return slot

    def is_queued(self, slot: ReplySlot) -> bool:
        """Whether a write has no number yet, so that `add_first` would overtake it."""
        write = self.unanswered.get(slot)
        return isinstance(write, PendingWrite) and write.seq == 0

    @staticmethod
    def _join(before: PendingWrite, connection: Connection, request: Request, size: int) -> bool:
        """Merges a write with the writes that arrived just before it, if possible.

        This saves the leader 40% of its time on a pipeline of 16 writes.
        """
        slot = before.slot
        if (
            not isinstance(request, Write)
            or request.cost_keys
            or not connection.is_last(slot)
            or not _are_same_author(request.author, before.author)
            or slot.is_muted != bool(connection.state.muted_requests)
            or slot.size + size > MAX_JOINED_BYTES
        ):
            return False
        before.commands.append(request.command)
        connection.written_bytes += len(request.command)
        connection.enlarge(slot, size)
        return True

    def _begin(self, request: Request, slot: ReplySlot) -> None:
        slot.connection.begin(slot)
        if isinstance(request, Write):
            slot.connection.written_bytes += len(request.command)
            slot.connection.has_begun_write = True
            self.unanswered[slot] = write = PendingWrite(slot, [request.command])
            self.own_session.add(write)
            self._joinable = write
            if request.author is not None:
                self.reads.add_author(write, request.author)
        elif isinstance(request, Read):
            self.unanswered[slot] = read = PendingRead(self.reads, slot, request, 0)
            read.ticket = self._tickets.issue(read)
            self.reads.new[read.ticket] = request.query
        elif isinstance(request, SessionOperation):
            self.unanswered[slot] = pending = PendingOperation(slot, request)
            self._operations.add(pending)
        else:
            ticket = self._tickets.issue()
            self.unanswered[slot] = PendingRelay(ticket)
            self._relays.add(ticket, request, slot)

    # ------------------------------------------------------------------ the backlog

    def can_begin_backlog(self, connection: Connection) -> bool:
        """Whether the first request of a backlog has nothing to wait for."""
        if not connection.backlog:
            return False
        request, slot = connection.backlog[0]
        is_queued = slot in self.slow_writes.waiting or slot in self.held_writes.slots
        return not is_queued and connection.may_begin(request)

    def begin_backlog(self, connection: Connection, now: int) -> None:
        """Begins the requests of a backlog that do not have to wait any more."""
        reads_run_with_writes = not connection.is_running
        if reads_run_with_writes:
            connection.written_bytes = connection.reserved_bytes = 0
        while connection.backlog:
            reads, precede_write = connection.leading_reads()
            if reads_run_with_writes and reads and precede_write and not self.is_stalled(now):
                sizes = self.reads.reserve(connection, reads)
                if sizes is not None:
                    self._begin_with_write(connection, sizes, now)
                    continue
            for _ in range(max(1, reads)):
                request, slot = connection.backlog[0]
                if not self.can_begin_backlog(connection) or self.held_writes.hold(slot, now):
                    return
                if request.cost_keys and not self._admit(request, slot, now):
                    return
                self._begin(*self._take_from_backlog(connection, now))

    def _begin_released(self, now: int) -> None:
        """Begins the writes that have waited for the end of a stall, or drops them."""
        for slot in self.held_writes.take_released(now):
            if self.held_writes.is_unwanted(slot):
                self.refuse_backlog(slot.connection, arrived_by=now)
            else:
                self.begin_backlog(slot.connection, now)

    def _admit(self, request: Request, slot: ReplySlot, now: int) -> bool:
        self._update_gate(now)  # requests also begin between turns
        if self.slow_writes.admit(slot, request.cost_keys):
            return True
        slot.connection.throttled_at = self._throttled_at = now
        return False

    def _begin_admitted(self, now: int) -> None:
        """Starts the slow writes for which their lane now has room."""
        while admitted := self.slow_writes.take_admitted():
            for slot in admitted:
                if self.held_writes.hold(slot, now):
                    self.slow_writes.remove(slot)
                elif self._is_throttled_too_long(slot, now):
                    lane, steps = self.slow_writes.running[slot]
                    lane.window.note_rejected(steps)
                    self.reject_backlog(slot.connection)
                else:
                    self._begin_or_defer(slot, now)

    def _return_slow_writes(self, now: int) -> None:
        """Returns slow writes to their sessions, and begins the requests behind them."""
        while returned := self.slow_writes.take_returned():
            for slot, refusal in returned:
                self._refuse_first_of_backlog(slot.connection, refusal)
                self.begin_backlog(slot.connection, now)

    def _is_throttled_too_long(self, slot: ReplySlot, now: int) -> bool:
        """Whether overload would keep a slow write's reply from reaching its client in time."""
        window, connection = self.slow_writes.running[slot][0].window, slot.connection
        if not window.needed_us or self._replica.pace.is_held_up(now):
            return False
        library = connection.library
        if not library.timeout_us:
            return False
        timeout_us = max(library.timeout_us, self._limits.command_timeout_us)
        since = connection.throttled_at
        risks_duplicate = library.may_resend and library is not UNNAMED  # even in a burst
        newest_at = now if risks_duplicate else self._throttled_at
        is_late = window.should_reject(
            now, queued_at=since, deadline=since + timeout_us, newest_at=newest_at
        )
        return is_late and may_reject_in_backlog(*connection.backlog[0])

    def _begin_or_defer(self, slot: ReplySlot, now: int) -> None:
        """Starts a slow write, unless its client might retry before the reply arrives.

        A plain write that has been throttled for a whole timeout is deferred for another timeout.
        By then, a client that would retry has disconnected, and its write is dropped.
        """
        connection, timeout_us = slot.connection, self._limits.command_timeout_us
        silence_us = now - max(slot.arrived_at, connection.answered_at)
        is_late = slot.kind is Write and silence_us >= timeout_us
        if is_late and connection.final_reply is not None:  # the client has closed its side
            self.refuse_backlog(connection, arrived_by=now)
            return
        if is_late and self.is_busy and silence_us < 2 * timeout_us and connection.may_resend:
            self.slow_writes.defer(slot, connection.backlog[0][0].cost_keys)
            self.restart_timeout(slot, now)
            return
        is_first = connection.answered_at <= slot.arrived_at
        if self.is_busy and slot.kind is Write and is_first and not is_late:
            self._begin(*connection.backlog.popleft())  # its timeout counts from its arrival
        else:
            self._begin(*self._take_from_backlog(connection, now))
        self.begin_backlog(connection, now)

    def restart_timeout(self, slot: ReplySlot, start: int) -> None:
        """Restarts the timeout of a request at `start`, unless the node is shutting down."""
        if not self.is_leaving:
            slot.deadline = start + self._limits.command_timeout_us
            self.unanswered.move_to_end(slot)

    def _take_from_backlog(self, connection: Connection, now: int) -> tuple[Request, ReplySlot]:
        """Removes the first request of a backlog, and restarts its timeout.

        A held write keeps its original timeout if that can still expire before the client's own.
        """
        request, slot = connection.backlog.popleft()
        if not (
            slot.kind is Write
            and connection.answered_at <= slot.arrived_at <= self._replica.pace.long_stall_at
            and now < slot.arrived_at + self._limits.command_timeout_us * 4 // 3
        ):
            self.restart_timeout(slot, now)
        return request, slot

    def _begin_with_write(self, connection: Connection, sizes: list[int], now: int) -> None:
        """Begins the leading reads of a backlog together with the write behind them."""
        reads: list[PendingRead] = []
        for size in sizes:
            request, slot = self._take_from_backlog(connection, now)
            assert isinstance(request, Read)
            slot.kind = ReadBeforeWrite
            connection.begin(slot)
            self.unanswered[slot] = pending = PendingRead(self.reads, slot, request, size)
            pending.ticket = self._tickets.issue(pending)
            reads.append(pending)
        request, slot = self._take_from_backlog(connection, now)
        self._begin(request, slot)
        write = self.unanswered[slot]
        assert isinstance(write, PendingWrite)
        self.reads.add_before(write, reads)

    # ------------------------------------------------------------------ to the replica

    def submit(self, turn: Turn) -> None:
        """Passes new and retried requests to the replica. Reads need no known leader."""
        if self._tickets.is_paused:
            return
        now, can_submit = turn.now, turn.can_submit
        if self.held_writes.slots:
            self._begin_released(now)
        if self.slow_writes.waiting:
            self._begin_admitted(now)
            self._return_slow_writes(now)
        if self.slow_writes.running:
            self.slow_writes.note_submitted(now)
        if self._needs_commit_index:
            # A write was answered by the leader, but this follower has not learnt yet that it is
            # committed, and cannot answer the reads before it. A read index reports it.
            self._needs_commit_index = False
            self.reads.request_index()
        if self.reads.new:
            self.reads.submit_new()
            turn.has_new_reads = True
        self._can_submit = can_submit and self.refusal is None
        if self._can_submit and self.own_session.is_due(now):
            for attempt, operation in self.own_session.take_submissions(now):
                ticket = self._tickets.issue(self.own_session)
                self.own_session.submitted(ticket, attempt)
                self.reads.submit_before(attempt.writes, attempt.session)
                self._replica.submit(ticket, operation)
        if self._can_submit and self._operations.deadline() is not None:
            for pending in self._operations.take_submissions(now):
                ticket = self._tickets.issue(self._operations)
                self._operations.submitted(ticket, pending)
                self._replica.submit(ticket, pending.operation)
        self._has_leader = can_submit
        if self._may_submit_node_writes:
            for attempt, operation in self.node_writes.session.take_submissions(now):
                ticket = self._tickets.issue(self.node_writes)
                self.node_writes.session.submitted(ticket, attempt)
                self._replica.submit(ticket, operation)

    @property
    def _may_submit_node_writes(self) -> bool:
        """Whether the node's own writes can be submitted.

        They continue while clients are rejected, because they may put back a client's element.
        """
        return (
            bool(self.node_writes.unanswered)
            and self._has_leader
            and self._replica.state.level >= Since.NODE_WRITES
        )

    def deadline(self, _now: int) -> int | None:
        """Returns when `submit` has something to retry."""
        due = self.node_writes.session.deadline() if self._may_submit_node_writes else None
        due = earliest(due, earliest(self.held_writes.deadline(), self.slow_writes.deadline()))
        if not self._can_submit:
            return due
        return earliest(due, earliest(self.own_session.deadline(), self._operations.deadline()))

    # ------------------------------------------------------------------ answers

    @property
    def has_settled(self) -> bool:
        return bool(
            self._refused_reads
            or self.own_session.settled
            or self._operations.settled
            or self._relays.settled
        )

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self._refused_reads = self._refused_reads, []
        settled += self.own_session.take_settled()
        settled += self._operations.take_settled()
        settled += self._relays.take_settled()
        for slot in settled:
            self.unanswered.pop(slot, None)
            self._memory.pending_bytes -= slot.size
        if self.is_busy:
            for slot in settled:
                slot.connection.answered_at = self.busy_at
                if slot.reply and not slot.reply.startswith(b"-"):
                    slot.connection.served_at = self.busy_at
        if self.slow_writes.running:
            for slot in settled:
                self.slow_writes.finish(slot, self.parts.turn.now)
                reply = slot.reply
                if reply and reply.startswith(b"-") and _TOO_MUCH_WORK in reply:
                    self._refuse_slow_writes(slot.connection)
        return settled

    def _refuse_slow_writes(self, connection: Connection) -> None:
        """Rejects the slow writes behind one that hit the work limit, since each could too."""
        kept: list[tuple[Request, ReplySlot]] = []
        while connection.backlog:
            request, _ = connection.backlog[0]
            if request.cost_keys and not self.slow_writes.are_quick(request.cost_keys):
                self._refuse_first_of_backlog(connection, BEHIND_TOO_MUCH_WORK)
            else:
                kept.append(connection.backlog.popleft())
        connection.backlog.extend(kept)

    def write_settled(self, connection: Connection) -> None:
        """Ensures that reads which ran with a write are answered soon after it."""
        if connection.running.reads_before_writes and not connection.running.writes:
            self._needs_commit_index = True

    def forget(self, connection: Connection, _now: int) -> None:
        """Forgets the requests of a client that has disconnected, unless they are under way."""
        for slot in connection.slots_not_running():
            self.held_writes.slots.pop(slot, None)
            self.slow_writes.remove(slot)
            self._memory.pending_bytes -= slot.size
            self.unanswered.pop(slot, None)

    # ------------------------------------------------------------------ errors in place of outcomes

    def abandon(self, slot: ReplySlot, refusal: bytes | None = None) -> None:
        """Answers a request without its outcome.

        The reply is `refusal`, by default the error for a timeout. A write that may have been
        executed, or may still be, gets `UNKNOWN` instead.
        """
        pending = self.unanswered.pop(slot)
        match pending:
            case PendingWrite():
                self.reads.write_abandoned(pending)
                self.own_session.abandon(pending, refusal or NOT_EXECUTED)
            case PendingOperation():
                self._operations.abandon(pending, refusal or NOT_EXECUTED)
            case PendingRelay(ticket=ticket):
                self._relays.answer(ticket)
            case PendingRead(ticket=ticket):
                self.reads.settled(pending)
                self.reads.cancel(ticket)
                slot.reply = refusal or READ_UNAVAILABLE
                self._refused_reads.append(slot)
            case None:
                while slot.reply is None:  # earlier requests of the backlog first
                    self._refuse_first_of_backlog(slot.connection, refusal)

    def reject(self, write: PendingWrite) -> None:
        """Rejects a queued write because of overload, and the requests that wait for it."""
        slot = write.slot
        self._refusals.add_overload(self.parts.turn.now, slot.requests)
        self.own_session.window.note_rejected(len(write.commands))
        for read in self.reads.write_abandoned(write):
            if read.slot.reply is None:
                self._refusals.add_overload(self.parts.turn.now)
                self.abandon(read.slot, READ_OVERLOADED)
        self.abandon(slot, WRITE_OVERLOADED)
        self.reject_backlog(slot.connection)

    def reject_backlog(self, connection: Connection) -> None:
        """Rejects a backlog because of overload, up to the first request that has to be kept."""
        while connection.backlog and may_reject_in_backlog(*connection.backlog[0]):
            self._refusals.add_overload(self.parts.turn.now)
            is_read = connection.backlog[0][1].kind is Read
            self._refuse_first_of_backlog(
                connection, READ_OVERLOADED if is_read else WRITE_OVERLOADED
            )

    def detach(self, write: PendingWrite, now: int) -> None:
        """Answers a write with `UNKNOWN`, and completes it as one of the node's own.

        A write that shares its entry with a long command is postponed. Abandoning the write would
        mean that it is never executed, although it may be the only record of a popped job.
        """
        slot = self.no_client().new_slot(Write(b""), size=write.slot.size, now=now)
        del self.unanswered[write.slot]
        self.unanswered[slot] = write
        self.own_session.detach(write, slot)

    def abandon_lost_reads(self) -> None:
        """Answers the reads that ran with writes of a session that has ended."""
        if self.reads.has_lost(self.own_session.session):
            for lost in self.reads.take_lost():
                self.abandon(lost.slot)

    def refuse_backlog(self, connection: Connection, *, arrived_by: int) -> None:
        """Times out the requests in a backlog that arrived no later than `arrived_by`."""
        while connection.backlog and connection.backlog[0][1].arrived_at <= arrived_by:
            self._refuse_first_of_backlog(connection, None)

    def _refuse_first_of_backlog(self, connection: Connection, refusal: bytes | None) -> None:
        _, slot = connection.backlog[0]
        self.held_writes.slots.pop(slot, None)
        self.slow_writes.remove(slot)
        self.unanswered.pop(slot, None)
        self._memory.pending_bytes -= slot.size
        timed_out = READ_UNAVAILABLE if slot.kind is Read else NOT_EXECUTED
        connection.refuse_first_of_backlog(refusal or timed_out)
        connection.activate()


def may_reject_in_backlog(request: Request, slot: ReplySlot) -> bool:
    """Whether overload may end a request in a backlog; `timeouts` explains the exceptions."""
    if isinstance(request, Write):
        return not slot.is_muted and not may_return_job(request.command)
    return isinstance(request, Read)


def _are_same_author(one: Query | None, other: Query | None) -> bool:
    return one is other or (
        one is not None and other is not None and one.arguments == other.arguments
    )
