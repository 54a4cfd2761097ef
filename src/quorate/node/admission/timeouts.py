"""Keeps the deadlines of unanswered requests, and carries out the `verdicts` on overdue ones.

It also rejects queued writes under overload, and fails requests that the node cannot serve.
"""

from operator import attrgetter

from quorate.node.admission import verdicts
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.admission.patience import Patience
from quorate.node.admission.verdicts import Extend, Fate, Verdict, WriteQueue
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.relayed import PendingRelay
from quorate.node.turn import NodePart, NodeParts, Turn


class Timeouts(NodePart):
    """Abandons the requests of one node that should wait no longer."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._admission = parts.get(Admission)
        self._condition = parts.get(Condition)
        self._in_flight = parts.get(InFlight)
        self._unanswered = self._in_flight.unanswered
        self._slow_writes = self._admission.slow_writes
        self._window = self._in_flight.own_session.window
        self._shed = parts.get(ConnectionTable).shed
        self._tickets = parts.tickets
        self._timeout_us = parts.limits.command_timeout_us
        self._finishes_begun = False
        self._is_unsorted = False

    def waiting_since(self) -> int | None:
        """Returns when the oldest request's timeout began. Waiting for a debt is not an outage."""
        for slot in self._unanswered:
            backlog = slot.connection.backlog
            if slot.has_begun or not self._slow_writes.has_waited_for_debt(backlog[0][1]):
                return slot.deadline - self._timeout_us
        return None

    def deadline(self, now: int) -> int | None:
        if not self._unanswered:
            return None
        if self._in_flight.reads.has_outage and any(map(self._cannot_serve, self._unanswered)):
            return now  # they started after the others had failed
        return self._due(self._oldest())

    def serve(self, turn: Turn) -> None:
        if self._tickets.is_paused:
            return
        if self._shed and turn.outage_error is None:
            self._expire_all_of(self._shed)
        self._finishes_begun = turn.finishes_begun
        self._expire(turn.now, turn.outage_error, cannot_commit=turn.cannot_commit)
        if self._window.needed_us and turn.can_submit:
            self._reject_late_writes(turn.now)

    def _reject_late_writes(self, now: int) -> None:
        """Rejects the writes that this pass would submit too late."""
        queued, room = self._in_flight.own_session.queued, self._in_flight.own_session.room
        if not queued or room <= 0:
            return
        admission, node = self._admission, self._condition.at(now)
        queue = WriteQueue(self._window, queued[-1].slot.deadline - self._timeout_us)
        late: list[ReplySlot] = []
        for write in queued:
            slot = write.slot
            if slot.stage != Stage.QUEUED:
                continue
            verdict = verdicts.in_queue(admission.describe(slot, now), Patience(slot), node, queue)
            if verdict is Verdict.REJECT:
                late.append(slot)
            elif (room := room - len(write.commands)) <= 0:
                break
        for slot in late:
            admission.reject(slot)

    def withhold_data(self, now: int) -> None:
        """Fails the waiting requests. Writes that were already submitted get `UNKNOWN`."""
        if not self._tickets.is_paused:
            self._finishes_begun = False
            self._expire(now, self.parts.turn.outage_error, cannot_commit=False)

    def _expire(self, now: int, outage_error: bytes | None, *, cannot_commit: bool) -> None:
        """Answers requests that have timed out or that this node cannot serve."""
        self._condition.note_work(now)
        self._in_flight.note_outage(has_outage=outage_error is not None)
        if outage_error is not None and self._unanswered:
            for slot in list(self._unanswered):
                if slot in self._unanswered and self._cannot_serve(slot):
                    self._admission.abandon(slot, outage_error)
        elif cannot_commit:
            while self._unanswered:
                self._admission.abandon(self._oldest())
        if cannot_commit:
            self._in_flight.node_writes.abandon_all(now)
        self._handle_all_overdue(now)
        self._in_flight.abandon_lost_reads()

    def _expire_all_of(self, connections: dict[int, Connection]) -> None:
        """Answers the requests of these connections, by id, as if they had timed out."""
        if not any(each.is_running or each.backlog for each in connections.values()):
            return
        for slot, request in list(self._unanswered.items()):
            is_concerned = slot.connection.id in connections and slot in self._unanswered
            if is_concerned and not isinstance(request, PendingRelay):
                self._admission.abandon(slot)

    def _cannot_serve(self, slot: ReplySlot) -> bool:
        return verdicts.fails_without_service(slot, finishes_begun=self._finishes_begun)

    def _oldest(self) -> ReplySlot:
        for slot in self._unanswered:  # compiled, `next` takes twice as long
            return slot
        raise AssertionError("no request is unanswered")

    def _due(self, slot: ReplySlot) -> int:
        node = self._condition
        return verdicts.due_at(slot, self._timeout_us, node.worked_at, is_leaving=node.is_leaving)

    def _handle_all_overdue(self, now: int) -> None:
        while self._unanswered:
            slot = self._oldest()
            if self._due(slot) <= now:
                self._handle_overdue(slot, now)
            elif self._is_unsorted:
                self._is_unsorted = False
                for each in sorted(self._unanswered, key=attrgetter("deadline")):
                    self._unanswered.move_to_end(each)
            else:
                return

    def _handle_overdue(self, slot: ReplySlot, now: int) -> None:
        request = self._admission.describe(slot, now)
        verdict = verdicts.at_deadline(request, Patience(slot), self._condition.at(now))
        if isinstance(verdict, Extend):
            self._admission.restart_timeout(slot, verdict.start)
            if verdict.start < now:
                self._is_unsorted = True
            if verdict.ends_deferral:
                self._slow_writes.end_deferral(slot)
            return
        if verdict.request is Fate.REJECT:
            self._admission.reject(slot)
        elif verdict.request is Fate.DETACH:
            self._in_flight.detach(slot, now)
        else:
            self._admission.abandon(slot)
        if verdict.backlog is Fate.REJECT:
            self._admission.reject_backlog(slot.connection)
        elif verdict.backlog is Fate.TIME_OUT:
            for each in [slot, *self._slow_writes.waiting] if verdict.is_outage else [slot]:
                self._admission.time_out_backlog(each.connection, arrived_by=now - self._timeout_us)
