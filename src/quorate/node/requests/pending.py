"""Tracks the requests that need other nodes: starts them, submits them, handles their outcomes.

Each request gets a `ReplySlot`, which records its stage (`connections.stages`) and its position
among its connection's replies. The request either begins immediately, or waits in the connection's
backlog. It ends with the outcome that the replica reports, or with an error.

This module and `timeouts` ask `verdicts` how long a request may wait, and carry out the answer.
"""

from collections import OrderedDict
from typing import Final

from quorate.kv.data.events.records import Event, WorkMeasured
from quorate.kv.reads import Query
from quorate.kv.work import TOO_MUCH_WORK
from quorate.node.calls.replies import (
    BEHIND_TOO_MUCH_WORK,
    NO_MAJORITY,
    READ_OVERLOADED,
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
from quorate.node.connections.stages import Stage
from quorate.node.monitoring.meter import Meter
from quorate.node.requests import verdicts
from quorate.node.requests.node_writes import NodeWrites
from quorate.node.requests.own_session import OwnSession, PendingWrite
from quorate.node.requests.parser import Parser
from quorate.node.requests.patience import Patience
from quorate.node.requests.reads import PendingRead, PendingReads
from quorate.node.requests.relayed import PendingRelay, Relays
from quorate.node.requests.session_requests import PendingOperation, SessionOperations
from quorate.node.requests.slow_writes import SlowWrites
from quorate.node.requests.verdicts import NodeCondition, Verdict, WaitingRequest, WriteQueue
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.client_libraries import may_return_job
from quorate.protocol.levels import Since
from quorate.raft.deadlines import earliest

MAX_JOINED_BYTES: Final = 64 * 1024
"""Writes of a connection that arrive together are submitted as one up to this size."""
_TOO_MUCH_WORK: Final = TOO_MUCH_WORK.encode()


PendingRequest = PendingWrite | PendingOperation | PendingRead | PendingRelay


class PendingRequests(NodePart):
    """All unanswered requests of a node. The attributes are read-only."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.unanswered: OrderedDict[ReplySlot, PendingRequest | None] = OrderedDict()
        """The requests in deadline order, each with what tracks it once it has begun."""
        self.reads = PendingReads(parts, self.unanswered)
        self.slow_writes = SlowWrites()
        self.held: dict[ReplySlot, None] = {}
        """The writes that are `HELD`, in the order of arrival."""
        self.outage_error: bytes | None = None
        self.is_working = False
        """`Replica.is_working` in this turn."""
        self.worked_at = -1
        """When that was last true."""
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
        self._pace = parts.replica.pace
        self._parser = parts.get(Parser)
        self._tickets = parts.tickets
        self._limits = parts.limits
        self._memory = parts.get(ConnectionTable).memory
        self.node_writes = NodeWrites(self.own_session, parts.limits)
        self._operations = SessionOperations(
            parts.limits, parts.service.encode_reply, parts.get(Meter).answers.inner
        )
        self._refusals = parts.get(Meter).refusals
        self._relays = parts.get(Relays)
        self._failed_reads: list[ReplySlot] = []
        self._joinable: PendingWrite | None = None
        self._needs_commit_index = False
        self._can_submit = False
        self._has_leader = False
        self._throttled_at = 0  # the latest `Activity.throttled_at`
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
        self.slow_writes.update_gate(now, is_in_debt=self._replica.is_in_debt)

    def take_event(self, event: Event, _now: int) -> None:
        assert isinstance(event, WorkMeasured)
        self.slow_writes.add_run(event.cost_key, event.steps)

    # ------------------------------------------------------------------ what the rules know

    def note_condition(self, now: int, outage_error: bytes | None) -> None:
        """Notes for this turn whether the node can serve, and whether it is working."""
        self.outage_error, self.reads.has_outage = outage_error, outage_error is not None
        self.is_working = self._replica.is_working(now)
        if self.is_working:
            self.worked_at = now
        if self.reads.parked and not self._replica.tasks.is_busy:
            self.reads.confirm_parked()

    def is_stalled(self, now: int) -> bool:
        """Whether a request that arrives now may have to wait for a long command."""
        return self._pace.are_writes_stalled or self._pace.had_long_stall(now)

    def waits_for_long_command(self, now: int) -> bool:
        """Whether a long stall is the reason why requests get no answer."""
        is_delayed = self._pace.had_long_stall(now) and self._replica.is_working(now)
        return is_delayed and not self.is_leaving

    def condition(self, now: int) -> NodeCondition:
        replica, pace, timeout_us = self._replica, self._pace, self._limits.command_timeout_us
        has_moved = replica.moved_at is not None and now < replica.moved_at + timeout_us
        has_large_values = self._parser.level >= Since.LARGE_VALUES
        return NodeCondition(
            now=now,
            timeout_us=timeout_us,
            is_leaving=self.is_leaving,
            is_working=self.is_working,
            worked_at=self.worked_at,
            long_stall_at=pace.long_stall_at,
            had_long_stall=pace.had_long_stall(now),
            waits_for_long_command=self.waits_for_long_command(now),
            are_writes_stalled=pace.are_writes_stalled,
            holds_writes=self.is_stalled(now) or bool(self.held),
            is_overloaded=self.own_session.window.is_overloaded(now),
            waits_for_large_data=has_large_values and not pace.is_far_behind,
            moves_large_data=has_moved or replica.raft.handles_large_entry,
        )

    def describe(self, slot: ReplySlot, now: int) -> WaitingRequest:
        begun, commands = self.unanswered.get(slot), []
        if isinstance(begun, PendingWrite):
            commands = begun.commands
        elif slot.stage == Stage.THROTTLED:
            request, _ = slot.connection.backlog[0]
            commands = [request.command] if isinstance(request, Write) else []
        lane = self.slow_writes.waiting.get(slot)
        return WaitingRequest(
            slot,
            commands,
            is_slow=slot in self.slow_writes.running,
            has_waited_for_debt=self.slow_writes.has_waited_for_debt(slot),
            is_lane_overloaded=lane is not None and lane.window.is_overloaded(now),
        )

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
            and self._admit(request, slot, now)
        ):
            self._begin(request, slot)
        else:
            self.unanswered[slot] = None
            connection.backlog.append((request, slot))
        return slot

    def add_own(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, as if from a client that has disconnected."""
        return self.add(self._no_client(), Write(command), size=0, now=now)

    def _no_client(self) -> Connection:
        return Connection.without_client(self._limits, self._memory)

    def add_first(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, ahead of the writes waiting to be submitted."""
        slot = self.add_own(command, now)
        self.own_session.move_last_to_front()
        return slot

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
        connection.note_write(len(request.command))
        connection.enlarge(slot, size)
        return True

    def _begin(self, request: Request, slot: ReplySlot) -> None:
        slot.connection.begin(slot)
        if isinstance(request, Write):
            slot.connection.note_write(len(request.command))
            self.unanswered[slot] = write = PendingWrite(slot, [request.command])
            self.own_session.add(write)
            self._joinable = write
            if request.author is not None:
                self.reads.add_author(write, request.author)
        elif isinstance(request, Read):
            self.reads.new[self._add_read(request, slot, 0).ticket] = request.query
        elif isinstance(request, SessionOperation):
            self.unanswered[slot] = pending = PendingOperation(slot, request)
            self._operations.add(pending)
        else:
            ticket = self._tickets.issue()
            self.unanswered[slot] = PendingRelay(ticket)
            self._relays.add(ticket, request, slot)

    def _add_read(self, request: Read, slot: ReplySlot, reserved_bytes: int) -> PendingRead:
        slot.move_to(Stage.SENT)
        self.unanswered[slot] = read = PendingRead(self.reads, slot, request, reserved_bytes)
        read.ticket = self._tickets.issue(read)
        return read

    # ------------------------------------------------------------------ the backlog

    def can_begin_backlog(self, connection: Connection) -> bool:
        """Whether the first request of a backlog has nothing to wait for."""
        if not connection.backlog:
            return False
        request, slot = connection.backlog[0]
        return slot.stage == Stage.BACKLOG and connection.may_begin(request)

    def begin_backlog(self, connection: Connection, now: int) -> None:
        """Begins the requests of a backlog that do not have to wait any more."""
        reads_run_with_writes = not connection.is_running
        if reads_run_with_writes:
            connection.running.reset_sizes()
        while connection.backlog:
            reads, precede_write = connection.leading_reads()
            if reads_run_with_writes and reads and precede_write and not self.is_stalled(now):
                sizes = self.reads.reserve(connection, reads)
                if sizes is not None:
                    self._begin_with_write(connection, sizes, now)
                    continue
            for _ in range(max(1, reads)):
                request, slot = connection.backlog[0]
                if not (self.can_begin_backlog(connection) and self._admit(request, slot, now)):
                    return
                self._begin(*self._take_from_backlog(connection, now))

    def _admit(self, request: Request, slot: ReplySlot, now: int) -> bool:
        """Returns whether a request whose turn has come begins. If not, holds or throttles it."""
        if isinstance(request, Write) and (self.is_stalled(now) or self.held):
            verdict = verdicts.at_start(
                self.describe(slot, now), Patience(slot), self.condition(now)
            )
            if verdict is Verdict.HOLD:
                self._hold(slot)
                return False
        if not request.cost_keys:
            return True
        self._update_gate(now)  # requests also begin between turns
        if self.slow_writes.admit(slot, request.cost_keys):
            return True
        slot.move_to(Stage.THROTTLED)
        slot.connection.activity.note_throttled(now)
        self._throttled_at = now
        return False

    def _hold(self, slot: ReplySlot) -> None:
        slot.move_to(Stage.HELD)
        self.held[slot] = None

    def _release_held(self, now: int) -> None:
        """Begins or drops the writes that need not be held any more, the slow ones last."""
        node, released = self.condition(now), []
        for slot in list(self.held):
            verdict = verdicts.at_start(self.describe(slot, now), Patience(slot), node)
            if verdict is not Verdict.HOLD:
                del self.held[slot]
                slot.move_to(Stage.BACKLOG)
                released.append((slot.connection, verdict))
        for connection, verdict in sorted(released, key=_may_be_slow):
            if verdict is Verdict.DROP:
                self.time_out_backlog(connection, arrived_by=now)
            else:
                self.begin_backlog(connection, now)

    def _begin_admitted(self, slot: ReplySlot, now: int) -> None:
        """Handles a throttled write for which its lane now has room."""
        connection, (lane, steps) = slot.connection, self.slow_writes.running[slot]
        node, queue = self.condition(now), WriteQueue(lane.window, self._throttled_at)
        match verdicts.at_admission(self.describe(slot, now), Patience(slot), node, queue):
            case Verdict.HOLD:
                self.slow_writes.remove(slot)
                self._hold(slot)
            case Verdict.REJECT:
                lane.window.note_rejected(steps)
                self.reject(slot)
            case Verdict.DROP:
                self.time_out_backlog(connection, arrived_by=now)
            case Verdict.DEFER:
                self.slow_writes.defer(slot, connection.backlog[0][0].cost_keys)
                self.restart_timeout(slot, now)
            case _:
                self._begin(*self._take_from_backlog(connection, now))
                self.begin_backlog(connection, now)

    def _serve_lanes(self, now: int) -> None:
        """Starts throttled writes, and returns those to their sessions that cannot start soon."""
        while admitted := self.slow_writes.take_admitted():
            for slot in admitted:
                self._begin_admitted(slot, now)
        while returned := self.slow_writes.take_returned():
            for slot, reason in returned:
                self._fail_first_of_backlog(slot.connection, reason)
                self.begin_backlog(slot.connection, now)

    def restart_timeout(self, slot: ReplySlot, start: int) -> None:
        """Restarts the timeout of a request at `start`, unless the node is shutting down."""
        if not self.is_leaving:
            slot.deadline = start + self._limits.command_timeout_us
            self.unanswered.move_to_end(slot)

    def _take_from_backlog(self, connection: Connection, now: int) -> tuple[Request, ReplySlot]:
        """Removes the first request of a backlog, and normally restarts its timeout."""
        request, slot = connection.backlog[0]
        was_delayed = slot.stage == Stage.THROTTLED or slot.arrived_at <= self._pace.long_stall_at
        if not (was_delayed and verdicts.keeps_timeout(slot, self.condition(now))):
            self.restart_timeout(slot, now)
        connection.backlog.popleft()
        return request, slot

    def _begin_with_write(self, connection: Connection, sizes: list[int], now: int) -> None:
        """Begins the leading reads of a backlog together with the write behind them."""
        reads: list[PendingRead] = []
        for size in sizes:
            request, slot = self._take_from_backlog(connection, now)
            assert isinstance(request, Read)
            slot.kind = ReadBeforeWrite
            connection.begin(slot)
            reads.append(self._add_read(request, slot, size))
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
        if self.held and not self._pace.are_writes_stalled:
            self._release_held(now)
        if self.slow_writes.waiting:
            self._serve_lanes(now)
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
        if turn.lacks_majority:
            self._withhold()
        elif self.own_session.withheld:
            self.own_session.release()
        self._can_submit = can_submit and self.outage_error is None
        if self._can_submit:
            self._submit_writes(now)
        self._has_leader = can_submit
        if self._may_submit_node_writes:
            for attempt, operation in self.node_writes.session.take_submissions(now):
                ticket = self._tickets.issue(self.node_writes)
                self.node_writes.session.submitted(ticket, attempt)
                self._replica.submit(ticket, operation)

    def _submit_writes(self, now: int) -> None:
        if self.own_session.is_due(now):
            for attempt, operation in self.own_session.take_submissions(now):
                ticket = self._tickets.issue(self.own_session)
                self.own_session.submitted(ticket, attempt)
                self.reads.submit_before(attempt.writes, attempt.session)
                self._replica.submit(ticket, operation)
        if self._operations.deadline() is not None:
            for pending in self._operations.take_submissions(now):
                ticket = self._tickets.issue(self._operations)
                self._operations.submitted(ticket, pending)
                self._replica.submit(ticket, pending.operation)

    def _withhold(self) -> None:
        """Keeps new writes from being submitted, because the node lacks a majority."""
        is_leader = self._replica.raft.is_leader

        def judge(slot: ReplySlot, *, may_put_back: bool) -> Verdict:
            return verdicts.without_majority(
                slot, Patience(slot), may_put_back=may_put_back, is_leader=is_leader
            )

        def is_withheld(write: PendingWrite) -> bool:
            may_put_back = any(map(may_return_job, write.commands))
            return judge(write.slot, may_put_back=may_put_back) is Verdict.WITHHOLD

        self.own_session.withhold(is_withheld)
        for pending in self._operations.unsent_writes():
            slot = pending.slot
            if judge(slot, may_put_back=pending.may_put_back) is Verdict.RETURN:
                self.abandon(slot, NO_MAJORITY)
                if not slot.connection.is_gone:
                    slot.connection.activate()  # causes the pass that sends the reply

    @property
    def _may_submit_node_writes(self) -> bool:
        """Whether the node's own writes can be submitted.

        They continue while clients are sent away, because they may put back a client's element.
        """
        return (
            bool(self.node_writes.unanswered)
            and self._has_leader
            and self._replica.state.level >= Since.NODE_WRITES
        )

    def deadline(self, _now: int) -> int | None:
        """Returns when `submit` has something to retry."""
        due = self.node_writes.session.deadline() if self._may_submit_node_writes else None
        due = earliest(due, self.slow_writes.deadline())
        if self.held and not self._pace.are_writes_stalled:  # the end of a stall causes a turn
            input_at = min([slot.connection.activity.input_at for slot in self.held])
            due = earliest(due, input_at + verdicts.RESEND_UNTIL_US)
        if not self._can_submit:
            return due
        return earliest(due, earliest(self.own_session.deadline(), self._operations.deadline()))

    # ------------------------------------------------------------------ answers

    @property
    def has_settled(self) -> bool:
        return bool(
            self._failed_reads
            or self.own_session.settled
            or self._operations.settled
            or self._relays.settled
        )

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self._failed_reads = self._failed_reads, []
        settled += self.own_session.take_settled()
        settled += self._operations.take_settled()
        settled += self._relays.take_settled()
        for slot in settled:
            self.unanswered.pop(slot, None)
        if self.is_working:
            for slot in settled:
                is_success = slot.reply is not None and slot.reply[:1] not in (b"", b"-")
                slot.connection.activity.note_outcome(self.worked_at, is_success=is_success)
        if self.slow_writes.running:
            for slot in settled:
                self.slow_writes.finish(slot, self.parts.turn.now)
                reply = slot.reply
                if reply and reply.startswith(b"-") and _TOO_MUCH_WORK in reply:
                    self._fail_slow_writes(slot.connection)
        return settled

    def _fail_slow_writes(self, connection: Connection) -> None:
        """Fails the slow writes behind one that hit the work limit, since each could too."""
        kept: list[tuple[Request, ReplySlot]] = []
        while connection.backlog:
            request, _ = connection.backlog[0]
            if request.cost_keys and self.slow_writes.quick_steps(request.cost_keys) is None:
                self._fail_first_of_backlog(connection, BEHIND_TOO_MUCH_WORK)
            else:
                kept.append(connection.backlog.popleft())
        connection.backlog.extend(kept)

    def write_settled(self, connection: Connection) -> None:
        """Ensures that reads which ran with a write are answered soon after it."""
        if connection.running.reads_before_writes and not connection.running.writes:
            self._needs_commit_index = True

    def forget(self, connection: Connection, _now: int) -> None:
        """Forgets the requests of a client that has disconnected, unless they are under way."""
        for _, slot in connection.backlog:
            self._remove_waiting(slot)

    def _remove_waiting(self, slot: ReplySlot) -> None:
        self.held.pop(slot, None)
        self.slow_writes.remove(slot)
        del self.unanswered[slot]

    # ------------------------------------------------------------------ errors in place of outcomes

    def abandon(self, slot: ReplySlot, reason: bytes | None = None) -> None:
        """Answers a request with its `honest_error`. Earlier requests of its backlog fail too."""
        if not slot.has_begun:
            while slot.reply is None:
                self._fail_first_of_backlog(slot.connection, reason)
            return
        match pending := self.unanswered.pop(slot):
            case PendingWrite():
                self.reads.write_abandoned(pending)
                self.own_session.abandon(pending, reason)
            case PendingOperation():
                self._operations.abandon(pending, reason)
            case PendingRelay(ticket=ticket):
                self._relays.answer(ticket)
            case PendingRead(ticket=ticket):
                self.reads.settled(pending)
                self.reads.cancel(ticket)
                slot.finish(slot.error(reason))
                self._failed_reads.append(slot)

    def reject(self, slot: ReplySlot) -> None:
        """Rejects a plain write because of overload, and the requests that wait for it."""
        assert slot.stage in (Stage.THROTTLED, Stage.QUEUED)
        write = self.unanswered[slot]
        if isinstance(write, PendingWrite):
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
        while connection.backlog and verdicts.shares_rejection(*connection.backlog[0]):
            self._refusals.add_overload(self.parts.turn.now)
            is_read = connection.backlog[0][1].kind is Read
            self._fail_first_of_backlog(
                connection, READ_OVERLOADED if is_read else WRITE_OVERLOADED
            )

    def detach(self, slot: ReplySlot, now: int) -> None:
        """Answers a write with `UNKNOWN`, and completes it as one of the node's own."""
        write = self.unanswered.pop(slot)
        assert isinstance(write, PendingWrite)
        own = self._no_client().new_slot(Write(b""), size=slot.size, now=now)
        self.unanswered[own] = write
        self.own_session.detach(write, own)

    def abandon_lost_reads(self) -> None:
        """Answers the reads that ran with writes of a session that has ended."""
        if self.reads.has_lost(self.own_session.session):
            for lost in self.reads.take_lost():
                self.abandon(lost.slot)

    def time_out_backlog(self, connection: Connection, *, arrived_by: int) -> None:
        """Times out the requests in a backlog that arrived no later than `arrived_by`."""
        while connection.backlog and connection.backlog[0][1].arrived_at <= arrived_by:
            self._fail_first_of_backlog(connection, None)

    def _fail_first_of_backlog(self, connection: Connection, reason: bytes | None) -> None:
        self._remove_waiting(connection.backlog[0][1])
        connection.fail_first_of_backlog(reason)


def _may_be_slow(released: tuple[Connection, Verdict]) -> bool:
    return bool(released[0].backlog[0][0].cost_keys)


def _are_same_author(one: Query | None, other: Query | None) -> bool:
    return one is other or (
        one is not None and other is not None and one.arguments == other.arguments
    )
