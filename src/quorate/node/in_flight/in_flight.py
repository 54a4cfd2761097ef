"""Takes each request that has begun to its outcome: submits it, and collects its reply."""

from collections import OrderedDict
from typing import Final

from quorate.cluster.levels import ClusterLevel
from quorate.kv.reads import Query
from quorate.node.calls.replies import replace_late
from quorate.node.calls.requests import Read, ReadBeforeWrite, Request, SessionOperation, Write
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.in_flight.node_writes import NodeWrites
from quorate.node.in_flight.own_session import OwnSession, PendingWrite
from quorate.node.in_flight.reads import PendingRead, PendingReads
from quorate.node.in_flight.relayed import PendingRelay, Relays
from quorate.node.in_flight.session_requests import PendingOperation, SessionOperations
from quorate.node.monitoring.meter import Meter
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.late_replies import PROMPT_US
from quorate.protocol.levels import Since
from quorate.raft.deadlines import earliest

MAX_JOINED_BYTES: Final = 64 * 1024
"""Writes of a connection that arrive together are submitted as one up to this size."""

PendingRequest = PendingWrite | PendingOperation | PendingRead | PendingRelay


class InFlight(NodePart):
    """Passes each kind of request to the class that tracks it. The attributes are read-only."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.unanswered: OrderedDict[ReplySlot, PendingRequest | None] = OrderedDict()
        """All requests in deadline order, each with what tracks it. `admission` keeps the order,
        and enters those that have not begun, with None."""
        self.reads = PendingReads(parts, self.unanswered)
        self.own_session = OwnSession(
            parts.identity.node,
            parts.identity.boot,
            parts.limits,
            parts.info.data_id,
            encode_reply=parts.service.encode_reply,
            started_s=parts.info.started_ms // 1000,
        )
        self.node_writes = NodeWrites(self.own_session, parts.limits)
        self.operations = SessionOperations(
            parts.limits, parts.service.encode_reply, parts.get(Meter).answers.inner
        )
        self.joinable: PendingWrite | None = None
        """The write that the next one may `join`."""
        self._replica = parts.replica
        self._tickets = parts.tickets
        self._memory = parts.get(ConnectionTable).memory
        self._relays = parts.get(Relays)
        self._failed_reads: list[ReplySlot] = []
        self._needs_commit_index = False
        self._can_submit = False
        self._has_leader = False

    def has_work(self, turn: Turn) -> bool:
        if self.unanswered or self.reads.new or self.node_writes.unanswered:
            return True
        if turn.can_submit != self._can_submit:  # `deadline` depends on it
            return True
        return self.own_session.is_due(turn.now)

    def is_idle(self) -> bool:
        return not self.unanswered and not self.node_writes.unanswered

    # ------------------------------------------------------------------ requests begin

    def begin(self, request: Request, slot: ReplySlot) -> None:
        slot.connection.begin(slot)
        if isinstance(request, Write):
            slot.connection.note_write(len(request.command))
            self.unanswered[slot] = write = PendingWrite(slot, [request.command])
            self.own_session.add(write)
            self.joinable = write
            if request.author is not None:
                self.reads.add_author(write, request.author)
        elif isinstance(request, Read):
            self.reads.new[self._add_read(request, slot, 0).ticket] = request.query
        elif isinstance(request, SessionOperation):
            self.unanswered[slot] = pending = PendingOperation(slot, request)
            self.operations.add(pending)
        else:
            ticket = self._tickets.issue()
            self.unanswered[slot] = PendingRelay(ticket)
            self._relays.add(ticket, request, slot)

    def _add_read(self, request: Read, slot: ReplySlot, reserved_bytes: int) -> PendingRead:
        slot.move_to(Stage.SENT)
        self.unanswered[slot] = read = PendingRead(self.reads, slot, request, reserved_bytes)
        read.ticket = self._tickets.issue(read)
        return read

    def begin_read_before_write(self, request: Read, slot: ReplySlot, size: int) -> PendingRead:
        """Begins a read that runs with the next write, and has `size` bytes for its reply."""
        slot.kind = ReadBeforeWrite
        slot.connection.begin(slot)
        return self._add_read(request, slot, size)

    @staticmethod
    def join(before: PendingWrite, connection: Connection, request: Request, size: int) -> bool:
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

    def begin_chunk(self) -> None:
        """Keeps the next writes from joining earlier ones, which arrived separately."""
        self.joinable = None

    def add_own(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, as if from a client that has disconnected."""
        write = Write(command)
        slot = self._no_client().new_slot(write, size=0, now=now)
        self.begin(write, slot)
        return slot

    def add_first(self, command: bytes, now: int) -> ReplySlot:
        """Starts one of the node's own writes, ahead of the writes waiting to be submitted."""
        slot = self.add_own(command, now)
        self.own_session.move_last_to_front()
        return slot

    def _no_client(self) -> Connection:
        return Connection.without_client(self.parts.limits, self._memory)

    # ------------------------------------------------------------------ to the replica

    def note_outage(self, *, has_outage: bool) -> None:
        """Notes for this pass whether the node can serve, and confirms the reads that waited."""
        self.reads.has_outage = has_outage
        if self.reads.parked and not self._replica.tasks.is_busy:
            self.reads.confirm_parked()

    def submit(self, turn: Turn) -> None:
        """Passes new and retried requests to the replica. Reads need no known leader."""
        if self._tickets.is_paused:
            return
        now, can_submit = turn.now, turn.can_submit
        if self._needs_commit_index:
            # A write was answered by the leader, but this follower has not learnt yet that it is
            # committed, and cannot answer the reads before it. A read index reports it.
            self._needs_commit_index = False
            self.reads.request_index()
        if self.reads.new:
            self.reads.submit_new()
            turn.has_new_reads = True
        self._can_submit = can_submit and not self.reads.has_outage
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
        if self.operations.deadline() is not None:
            for pending in self.operations.take_submissions(now):
                ticket = self._tickets.issue(self.operations)
                self.operations.submitted(ticket, pending)
                self._replica.submit(ticket, pending.operation)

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
        if not self._can_submit:
            return due
        return earliest(due, earliest(self.own_session.deadline(), self.operations.deadline()))

    # ------------------------------------------------------------------ answers

    @property
    def has_settled(self) -> bool:
        return bool(
            self._failed_reads
            or self.own_session.settled
            or self.operations.settled
            or self._relays.settled
        )

    def take_settled(self, now: int) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self._failed_reads = self._failed_reads, []
        settled += self.own_session.take_settled()
        settled += self.operations.take_settled()
        settled += self._relays.take_settled()
        for slot in settled:
            pending = self.unanswered.pop(slot, None)
            if type(pending) is PendingWrite and now - pending.sent_at > PROMPT_US:
                self._replace_late(slot, pending, now)
        return settled

    def _replace_late(self, slot: ReplySlot, write: PendingWrite, now: int) -> None:
        if slot.reply is not None and self.parts.service.has_keys:
            waited_us, date_ms = now - write.sent_at, self.parts.get(ClusterLevel).date_ms(now)
            slot.replace_reply(replace_late(slot.reply, write.commands, waited_us, date_ms))

    def write_settled(self, connection: Connection) -> None:
        """Ensures that reads which ran with a write are answered soon after it."""
        if connection.running.reads_before_writes and not connection.running.writes:
            self._needs_commit_index = True

    def abandon(self, slot: ReplySlot, reason: bytes | None = None) -> None:
        """Answers a request that has begun with its `honest_error`."""
        match pending := self.unanswered.pop(slot):
            case PendingWrite():
                self.reads.write_abandoned(pending)
                self.own_session.abandon(pending, reason)
                if pending.replies:  # to the first of its joined commands
                    self._replace_late(slot, pending, slot.deadline)
            case PendingOperation():
                self.operations.abandon(pending, reason)
            case PendingRelay(ticket=ticket):
                self._relays.answer(ticket)
            case PendingRead(ticket=ticket):
                self.reads.settled(pending)
                self.reads.cancel(ticket)
                slot.finish(slot.error(reason))
                self._failed_reads.append(slot)

    def detach(self, slot: ReplySlot, now: int) -> None:
        """Answers a write with `UNKNOWN`, and completes it as one of the node's own."""
        write = self.unanswered.pop(slot)
        assert isinstance(write, PendingWrite)
        own = self._no_client().new_slot(Write(b""), size=slot.size, now=now)
        self.unanswered[own] = write
        self.own_session.detach(write, own)
        self._replace_late(slot, write, now)

    def abandon_lost_reads(self) -> None:
        """Answers the reads that ran with writes of a session that has ended."""
        if self.reads.has_lost(self.own_session.session):
            for lost in self.reads.take_lost():
                self.abandon(lost.slot)


def _are_same_author(one: Query | None, other: Query | None) -> bool:
    return one is other or (
        one is not None and other is not None and one.arguments == other.arguments
    )
