"""Starts each request that needs other nodes, lets it wait, or rejects it, as `verdicts` decides.

Each request gets a `ReplySlot`, which records its stage (`connections.stages`) and its position
among its connection's replies. It either begins immediately, or waits in the connection's backlog.
"""

from typing import Final

from quorate.kv.data.events.records import Event, WorkMeasured
from quorate.kv.work import TOO_MUCH_WORK
from quorate.node.admission import verdicts
from quorate.node.admission.condition import Condition
from quorate.node.admission.patience import Patience
from quorate.node.admission.slow_writes import SlowWrites
from quorate.node.admission.verdicts import Verdict, WaitingRequest, WriteQueue
from quorate.node.calls.replies import (
    BEHIND_TOO_MUCH_WORK,
    NO_MAJORITY,
    READ_OVERLOADED,
    WRITE_OVERLOADED,
)
from quorate.node.calls.requests import Read, Request, Write
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.own_session import PendingWrite
from quorate.node.in_flight.reads import PendingRead
from quorate.node.monitoring.meter import Meter
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.client_libraries import may_return_job
from quorate.raft.deadlines import earliest

_TOO_MUCH_WORK: Final = TOO_MUCH_WORK.encode()


class Admission(NodePart):
    """Keeps the requests of a node until it passes them to `InFlight`."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.slow_writes = SlowWrites()
        self._in_flight = parts.get(InFlight)
        self._unanswered = self._in_flight.unanswered
        self._own_session = self._in_flight.own_session
        self._condition = parts.get(Condition)
        self._held = self._condition.held
        self._replica = parts.replica
        self._pace = parts.replica.pace
        self._tickets = parts.tickets
        self._timeout_us = parts.limits.command_timeout_us
        self._refusals = parts.get(Meter).refusals
        self._throttled_at = 0  # the latest `Activity.throttled_at`
        parts.listen(self, WorkMeasured)

    def advance(self, turn: Turn) -> None:
        self.slow_writes.update_gate(turn.now, is_in_debt=self._replica.is_in_debt)

    def take_event(self, event: Event, _now: int) -> None:
        assert isinstance(event, WorkMeasured)
        self.slow_writes.add_run(event.cost_key, event.steps)

    def describe(self, slot: ReplySlot, now: int) -> WaitingRequest:
        begun, commands = self._unanswered.get(slot), []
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

    # ------------------------------------------------------------------ requests begin

    def add(self, connection: Connection, request: Request, *, size: int, now: int) -> ReplySlot:
        """Begins a request, or puts it into the backlog if it has to wait; returns its slot."""
        if request.cost_keys and self.slow_writes.are_negligible(request.cost_keys):
            request.cost_keys = ()
        before = self._in_flight.joinable
        if before is not None and InFlight.join(before, connection, request, size):
            return before.slot
        slot = connection.new_slot(request, size=size, now=now)
        if (
            not connection.backlog
            and connection.may_begin(request)
            and self._admit(request, slot, now)
        ):
            self._in_flight.begin(request, slot)
        else:
            self._unanswered[slot] = None
            connection.backlog.append((request, slot))
        return slot

    def can_begin_backlog(self, connection: Connection) -> bool:
        """Whether the first request of a backlog has nothing to wait for."""
        if not connection.backlog:
            return False
        request, slot = connection.backlog[0]
        return slot.stage == Stage.BACKLOG and connection.may_begin(request)

    def begin_backlog(self, connection: Connection, now: int) -> None:
        """Begins the requests of a backlog that do not have to wait any more."""
        was_idle = not connection.is_running  # only then can reads run with a write
        if was_idle:
            connection.running.reset_sizes()
        while connection.backlog:
            reads, precede_write = connection.leading_reads()
            if was_idle and reads and precede_write and not self._condition.is_stalled(now):
                sizes = self._in_flight.reads.reserve(connection, reads)
                if sizes is not None:
                    self._begin_with_write(connection, sizes, now)
                    continue
            for _ in range(max(1, reads)):
                request, slot = connection.backlog[0]
                if not (self.can_begin_backlog(connection) and self._admit(request, slot, now)):
                    return
                self._in_flight.begin(*self._take_from_backlog(connection, now))

    def _admit(self, request: Request, slot: ReplySlot, now: int) -> bool:
        """Returns whether a request whose turn has come begins. If not, holds or throttles it."""
        if isinstance(request, Write) and (self._condition.is_stalled(now) or self._held):
            verdict = verdicts.at_start(
                self.describe(slot, now), Patience(slot), self._condition.at(now)
            )
            if verdict is Verdict.HOLD:
                self._hold(slot)
                return False
        if not request.cost_keys:
            return True
        # Requests also begin between turns.
        self.slow_writes.update_gate(now, is_in_debt=self._replica.is_in_debt)
        if self.slow_writes.admit(slot, request.cost_keys):
            return True
        slot.move_to(Stage.THROTTLED)
        slot.connection.activity.note_throttled(now)
        self._throttled_at = now
        return False

    def _hold(self, slot: ReplySlot) -> None:
        slot.move_to(Stage.HELD)
        self._held[slot] = None

    def restart_timeout(self, slot: ReplySlot, start: int) -> None:
        """Restarts the timeout of a request at `start`, unless the node is shutting down."""
        if not self._condition.is_leaving:
            slot.deadline = start + self._timeout_us
            self._unanswered.move_to_end(slot)

    def _take_from_backlog(self, connection: Connection, now: int) -> tuple[Request, ReplySlot]:
        """Removes the first request of a backlog, and normally restarts its timeout."""
        request, slot = connection.backlog[0]
        was_delayed = slot.stage == Stage.THROTTLED or slot.arrived_at <= self._pace.long_stall_at
        if not (was_delayed and verdicts.keeps_timeout(slot, self._condition.at(now))):
            self.restart_timeout(slot, now)
        connection.backlog.popleft()
        return request, slot

    def _begin_with_write(self, connection: Connection, sizes: list[int], now: int) -> None:
        """Begins the leading reads of a backlog together with the write behind them."""
        reads: list[PendingRead] = []
        for size in sizes:
            request, slot = self._take_from_backlog(connection, now)
            assert isinstance(request, Read)
            reads.append(self._in_flight.begin_read_before_write(request, slot, size))
        request, slot = self._take_from_backlog(connection, now)
        self._in_flight.begin(request, slot)
        write = self._unanswered[slot]
        assert isinstance(write, PendingWrite)
        self._in_flight.reads.add_before(write, reads)

    # ------------------------------------------------------------------ writes that wait

    def submit(self, turn: Turn) -> None:
        """Decides which of the waiting writes `InFlight` may submit in this pass."""
        if self._tickets.is_paused:
            return
        if self._held and not self._pace.are_writes_stalled:
            self._release_held(turn.now)
        if self.slow_writes.waiting:
            self._serve_lanes(turn.now)
        if self.slow_writes.running:
            self.slow_writes.note_submitted(turn.now)
        if turn.lacks_majority:
            self._withhold()
        elif self._own_session.withheld:
            self._own_session.release()

    def deadline(self, _now: int) -> int | None:
        due = self.slow_writes.deadline()
        if self._held and not self._pace.are_writes_stalled:  # the end of a stall causes a turn
            input_at = min([slot.connection.activity.input_at for slot in self._held])
            due = earliest(due, input_at + verdicts.RESEND_UNTIL_US)
        return due

    def _release_held(self, now: int) -> None:
        """Begins or drops the writes that need not be held any more, the slow ones last."""
        node, released = self._condition.at(now), []
        for slot in list(self._held):
            verdict = verdicts.at_start(self.describe(slot, now), Patience(slot), node)
            if verdict is not Verdict.HOLD:
                del self._held[slot]
                slot.move_to(Stage.BACKLOG)
                released.append((slot.connection, verdict))
        for connection, verdict in sorted(released, key=_may_be_slow):
            if verdict is Verdict.DROP:
                self.time_out_backlog(connection, arrived_by=now)
            else:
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

    def _begin_admitted(self, slot: ReplySlot, now: int) -> None:
        """Handles a throttled write for which its lane now has room."""
        connection, (lane, steps) = slot.connection, self.slow_writes.running[slot]
        node, queue = self._condition.at(now), WriteQueue(lane.window, self._throttled_at)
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
                self._in_flight.begin(*self._take_from_backlog(connection, now))
                self.begin_backlog(connection, now)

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

        self._own_session.withhold(is_withheld)
        for pending in self._in_flight.operations.unsent_writes():
            slot = pending.slot
            if judge(slot, may_put_back=pending.may_put_back) is Verdict.RETURN:
                self.abandon(slot, NO_MAJORITY)
                if not slot.connection.is_gone:
                    slot.connection.activate()  # causes the pass that sends the reply

    # ------------------------------------------------------------------ requests end

    def note_settled(self, settled: list[ReplySlot]) -> None:
        """Notes which clients were served, and which lanes have room again."""
        if self._condition.is_working:
            worked_at = self._condition.worked_at
            for slot in settled:
                is_success = slot.reply is not None and slot.reply[:1] not in (b"", b"-")
                slot.connection.activity.note_outcome(worked_at, is_success=is_success)
        if self.slow_writes.running:
            for slot in settled:
                self.slow_writes.finish(slot, self.parts.turn.now)
                reply = slot.reply
                if reply and reply.startswith(b"-") and _TOO_MUCH_WORK in reply:
                    self._fail_slow_writes(slot.connection)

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

    def forget(self, connection: Connection, _now: int) -> None:
        """Forgets the requests of a client that has disconnected, unless they are under way."""
        for _, slot in connection.backlog:
            self._remove_waiting(slot)

    def _remove_waiting(self, slot: ReplySlot) -> None:
        self._held.pop(slot, None)
        self.slow_writes.remove(slot)
        del self._unanswered[slot]

    def abandon(self, slot: ReplySlot, reason: bytes | None = None) -> None:
        """Answers a request with its `honest_error`. Earlier requests of its backlog fail too."""
        if slot.has_begun:
            self._in_flight.abandon(slot, reason)
        else:
            while slot.reply is None:
                self._fail_first_of_backlog(slot.connection, reason)

    def reject(self, slot: ReplySlot) -> None:
        """Rejects a plain write because of overload, and the requests that wait for it."""
        assert slot.stage in (Stage.THROTTLED, Stage.QUEUED)
        write = self._unanswered[slot]
        if isinstance(write, PendingWrite):
            self._refusals.add_overload(self.parts.turn.now, slot.requests)
            self._own_session.window.note_rejected(len(write.commands))
            for read in self._in_flight.reads.write_abandoned(write):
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

    def time_out_backlog(self, connection: Connection, *, arrived_by: int) -> None:
        """Times out the requests in a backlog that arrived no later than `arrived_by`."""
        while connection.backlog and connection.backlog[0][1].arrived_at <= arrived_by:
            self._fail_first_of_backlog(connection, None)

    def _fail_first_of_backlog(self, connection: Connection, reason: bytes | None) -> None:
        self._remove_waiting(connection.backlog[0][1])
        connection.fail_first_of_backlog(reason)


def _may_be_slow(released: tuple[Connection, Verdict]) -> bool:
    return bool(released[0].backlog[0][0].cost_keys)
