"""The requests that clients wait for: begins and submits them, and answers them when they time out.

Each request that needs other servers passes through here: a `ReplySlot` keeps its place in the
order of replies; it begins at once or waits in its connection's backlog; the replica reports its
outcome; and after `command_timeout_us` without an outcome it is answered with an error.

While long commands keep the node busy, requests just wait. Only a plain write does not wait for
longer than half as long again: after 5 s of silence redis-py sends it a second time. So a slow one
that has waited a whole timeout for its turn is deferred for another, after which such a client has
disconnected, and its write is dropped.
"""

from collections import OrderedDict
from itertools import count
from typing import Final

import msgspec

from quorate.kv.query import Query
from quorate.kv.work import TOO_MUCH_WORK
from quorate.node.connections.connection import Answers, Connection, ReplySlot
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.requests import (
    Read,
    ReadBeforeWrite,
    RelayedCommand,
    Request,
    SessionOperation,
    Write,
)
from quorate.node.limits import NodeLimits
from quorate.node.requests.own_session import OwnSession
from quorate.node.requests.reads_with_writes import ReadsWithWrites
from quorate.node.requests.records import PendingRead, PendingRelay, PendingWrite
from quorate.node.requests.relayed import Relays
from quorate.node.requests.results import BEHIND_TOO_MUCH_WORK, NOT_EXECUTED, READ_UNAVAILABLE
from quorate.node.requests.session_requests import Calls, PendingCall
from quorate.node.requests.slow_writes import SlowWrites
from quorate.protocol.replies import Reply
from quorate.raft.deadlines import earliest
from quorate.raft.entry import LARGE_DATA_BYTES
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US
from quorate.replica.outcomes import (
    Completed,
    Interrupted,
    NotProposed,
    Outcome,
    ReadAnswered,
    ReadReady,
    Report,
)
from quorate.replica.replica import Replica
from quorate.wire.resp_reply import encode_reply

MAX_JOINED_BYTES: Final = 64 * 1024
"""Writes of a connection that arrive together are submitted as one up to this size."""
_TOO_MUCH_WORK: Final = TOO_MUCH_WORK.encode()


PendingRequest = PendingWrite | PendingCall | PendingRead | PendingRelay


class PendingRequests:
    """All unanswered requests of a node.

    Args:
        replica: executes them.
        own_session: carries the writes of plain connections.
        limits: of this node.
        memory: counts the requests.
        active: gets the connections, by id, for which something can be done now.

    Attributes:
        extends_deadlines: whether requests do not time out while parts of large messages move
            between this node and others. So it is from level 2 on.
        slow_writes: read-only.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        own_session: OwnSession,
        limits: NodeLimits,
        memory: ClientMemory,
        active: dict[int, Connection],
    ) -> None:
        self.extends_deadlines = False
        self._replica = replica
        self._own_session = own_session
        self._limits = limits
        self._memory = memory
        self._active = active
        self._calls = Calls(limits)
        self.slow_writes = SlowWrites()
        self._relays = Relays()
        self._reads_with_writes = ReadsWithWrites(limits, replica)
        self._reads: dict[int, PendingRead] = {}
        self._new_reads: dict[int, Query | None] = {}
        self._tickets = count(1)
        # In the order of their deadlines; None while a request is in its backlog.
        self._unanswered: OrderedDict[ReplySlot, PendingRequest | None] = OrderedDict()
        self._refused_reads: list[ReplySlot] = []
        self._joinable: PendingWrite | None = None
        self._needs_commit_index = False
        self._can_submit = False
        self._is_leaving = False
        self._refusal: bytes | None = None
        self._finishes_begun = False
        self._busy_at = -1  # when long commands last kept the node busy
        self._is_busy = False

    @property
    def is_empty(self) -> bool:
        """Whether everything is answered."""
        return not self._unanswered

    @property
    def waiting_since(self) -> int | None:
        """When the timeout of the oldest request began; None if everything is answered."""
        if not self._unanswered:
            return None
        return next(iter(self._unanswered)).deadline - self._limits.command_timeout_us

    def is_quiet(self, now: int, *, can_submit: bool) -> bool:
        """Whether everything is answered, and this node's own session needs nothing either.

        Args:
            now: the present time.
            can_submit: see `submit`, which has to learn each change.
        """
        if self._unanswered or can_submit != self._can_submit:
            return False
        due = self._own_session.deadline()
        return due is None or now < due

    def leave(self) -> None:
        """Gives no request more time from now on, because the node is about to end."""
        self._is_leaving = True

    # ------------------------------------------------------------------ requests begin

    def begin_chunk(self) -> None:
        """Lets the next writes not join earlier ones, which arrived separately."""
        self._joinable = None

    def add(self, connection: Connection, request: Request, *, size: int, now: int) -> ReplySlot:
        """Begins a request, or puts it into the backlog if it has to wait; returns its slot."""
        if request.cost_keys and self.slow_writes.are_negligible(request.cost_keys):
            request = msgspec.structs.replace(request, cost_keys=())
        before = self._joinable
        if before is not None and self._join(before, connection, request, size):
            return before.slot
        slot = connection.new_slot(request, size=size, now=now)
        if (
            not connection.backlog
            and connection.may_begin(request)
            and (not request.cost_keys or self.slow_writes.admit(slot, request.cost_keys))
        ):
            self._begin(request, slot)
        else:
            self._unanswered[slot] = None
            connection.backlog.append((request, slot))
        return slot

    def add_first(self, command: bytes, now: int) -> ReplySlot:
        """Begins a write as that of a client that has disconnected, ahead of the queued ones."""
        connection = Connection(0, self._limits, self._memory, Answers())
        connection.is_gone = True
        slot = self.add(connection, Write(command), size=0, now=now)
        self._own_session.move_last_to_front()
        return slot

    @staticmethod
    def _join(before: PendingWrite, connection: Connection, request: Request, size: int) -> bool:
        """Adds a write to the writes that arrived right before it, if possible.

        That saves the leader 40 % of the time for a pipeline of 16.
        """
        slot = before.slot
        if (
            not isinstance(request, Write)
            or request.cost_keys
            or slot is not connection.last_slot
            or slot.is_muted != bool(connection.state.muted_requests)
            or slot.size + size > MAX_JOINED_BYTES
        ):
            return False
        before.commands.append(request.command)
        connection.written_bytes += len(request.command)
        connection.enlarge(slot, size)
        return True

    def _begin(self, request: Request, slot: ReplySlot) -> None:
        slot.connection.running[slot.kind] += 1
        if type(request) is Write:  # quicker than `match`, and every request passes here
            slot.connection.written_bytes += len(request.command)
            self._unanswered[slot] = write = PendingWrite(slot, [request.command])
            self._own_session.add(write)
            self._joinable = write
        elif type(request) is Read:
            ticket = next(self._tickets)
            self._unanswered[slot] = self._reads[ticket] = PendingRead(ticket, slot, request)
            self._new_reads[ticket] = request.query
        elif type(request) is SessionOperation:
            self._unanswered[slot] = call = PendingCall(slot, request)
            self._calls.add(call)
        else:
            assert isinstance(request, RelayedCommand)
            ticket = next(self._tickets)
            self._unanswered[slot] = PendingRelay(ticket)
            self._relays.add(ticket, request, slot)

    def begin_backlog(self, connection: Connection, now: int) -> None:
        """Begins the requests of a backlog that do not have to wait any more."""
        reads_run_with_writes = not connection.is_running
        if reads_run_with_writes:
            connection.written_bytes = connection.reserved_bytes = 0
        while connection.backlog:
            reads, precede_write = connection.leading_reads()
            if reads_run_with_writes and reads and precede_write:
                sizes = self._reads_with_writes.reserve(connection, reads)
                if sizes is not None:
                    self._begin_with_write(connection, sizes, now)
                    continue
            for _ in range(max(1, reads)):
                request, slot = connection.backlog[0]
                if not connection.may_begin(request):
                    return
                if request.cost_keys and not self.slow_writes.admit(slot, request.cost_keys):
                    return
                self._begin(*self._take_from_backlog(connection, now))

    def _begin_admitted(self, now: int) -> None:
        """Begins the slow writes that have waited for their turn."""
        while admitted := self.slow_writes.take_admitted():
            for slot in admitted:
                self._begin_or_defer(slot, now)

    def _begin_or_defer(self, slot: ReplySlot, now: int) -> None:
        """Begins a slow write, unless its client might send it again before it has the reply."""
        connection, timeout_us = slot.connection, self._limits.command_timeout_us
        silence_us = now - max(slot.arrived_at, connection.answered_at)
        is_late = slot.kind is Write and silence_us >= timeout_us
        if is_late and connection.final_reply is not None:  # the client has closed its side
            self._refuse_backlog(connection, arrived_by=now)
            return
        if is_late and self._is_busy and silence_us < 2 * timeout_us:
            self.slow_writes.defer(slot, connection.backlog[0][0].cost_keys)
            self._extend(slot, now)
            return
        is_first = connection.answered_at <= slot.arrived_at
        if self._is_busy and slot.kind is Write and is_first and not is_late:
            self._begin(*connection.backlog.popleft())  # its timeout counts from its arrival
        else:
            self._begin(*self._take_from_backlog(connection, now))
        self.begin_backlog(connection, now)

    def _extend(self, slot: ReplySlot, start: int) -> None:
        """Lets the timeout of a request count from this time."""
        if not self._is_leaving:
            slot.deadline = start + self._limits.command_timeout_us
            self._unanswered.move_to_end(slot)

    def _take_from_backlog(self, connection: Connection, now: int) -> tuple[Request, ReplySlot]:
        """Removes the first request of a backlog. Its timeout counts from now."""
        request, slot = connection.backlog.popleft()
        self._extend(slot, now)
        return request, slot

    def _begin_with_write(self, connection: Connection, sizes: list[int], now: int) -> None:
        """Begins the leading reads of a backlog together with the write behind them."""
        reads: list[PendingRead] = []
        for size in sizes:
            request, slot = self._take_from_backlog(connection, now)
            assert isinstance(request, Read)
            slot.kind = ReadBeforeWrite
            connection.begin(slot)
            pending = PendingRead(next(self._tickets), slot, request, size)
            self._unanswered[slot] = self._reads[pending.ticket] = pending
            reads.append(pending)
        request, slot = self._take_from_backlog(connection, now)
        self._begin(request, slot)
        write = self._unanswered[slot]
        assert isinstance(write, PendingWrite)
        self._reads_with_writes.add(write, reads)

    # ------------------------------------------------------------------ to the replica

    def submit(self, now: int, *, can_submit: bool) -> bool:
        """Gives the replica what is new or has to be repeated.

        Args:
            now: the present time.
            can_submit: whether there is a leader for operations. Reads are passed on anyway.

        Returns:
            Whether there were new reads.
        """
        if self.slow_writes.waiting:
            self._begin_admitted(now)
        if self._needs_commit_index:
            # A write was answered by the leader, but this follower has not learnt yet that it is
            # committed, and cannot answer the reads before it. A read index tells.
            self._needs_commit_index = False
            self._new_reads[next(self._tickets)] = None
        reads, self._new_reads = self._new_reads, {}
        for ticket, query in reads.items():
            self._replica.read(ticket, query)
        self._can_submit = can_submit and self._refusal is None
        if self._can_submit:
            for attempt, operation in self._own_session.take_submissions(now):
                ticket = next(self._tickets)
                self._own_session.submitted(ticket, attempt)
                self._reads_with_writes.submit(attempt.writes, attempt.session)
                self._replica.submit(ticket, operation)
            for call in self._calls.take_submissions(now):
                ticket = next(self._tickets)
                self._calls.submitted(ticket, call)
                self._replica.submit(ticket, call.operation)
        return bool(reads)

    def take_relays(self) -> list[tuple[int, RelayedCommand]]:
        """Returns the commands to pass on to other members, each with its ticket."""
        return self._relays.take_new()

    # ------------------------------------------------------------------ answers

    def take_report(self, report: Report, now: int) -> None:
        """Takes in what became of an operation or a read."""
        if isinstance(report, ReadReady):
            self._read_ready(report.ticket)
        elif isinstance(report, ReadAnswered):
            self._read_answered(report)
        else:
            self._take_outcome(report, now)

    def _take_outcome(self, outcome: Outcome, now: int) -> None:
        is_own = self._own_session.has_submitted(outcome.ticket)
        sender: OwnSession | Calls = self._own_session if is_own else self._calls
        match outcome:
            case Completed():
                sender.completed(outcome, now)
            case NotProposed():
                sender.not_proposed(outcome.ticket, now)
            case Interrupted():
                sender.interrupted(outcome.ticket, now)

    def _read_ready(self, ticket: int) -> None:
        """Lets a read be answered as soon as its reply can be sent."""
        # With a refusal it stays unanswered, and `expire` refuses it.
        pending = self._reads.pop(ticket, None) if self._refusal is None else None
        if pending is None:
            return
        slot = pending.slot
        del self._unanswered[slot]
        if slot.connection.is_gone:
            self._memory.pending_bytes -= slot.size
        else:
            slot.read = pending.read
            self._active[slot.connection.id] = slot.connection

    def _read_answered(self, answer: ReadAnswered) -> None:
        pending = self._reads.pop(answer.ticket, None)
        if pending is None:
            return
        slot, connection = pending.slot, pending.slot.connection
        del self._unanswered[slot]
        self._reads_with_writes.settled(pending)
        self._memory.pending_bytes -= slot.size
        reply = encode_reply(pending.read.reply(answer.result), slot.protocol)
        if not connection.is_gone:  # asked now, since the encoding may pause
            slot.reply = reply
            connection.settle(slot)
            self._active[connection.id] = connection

    def relay_answered(self, ticket: int, reply: Reply) -> None:
        """Takes in another member's reply."""
        slot = self._relays.answer(ticket, reply)
        if slot is not None and not slot.connection.is_gone:
            self._active[slot.connection.id] = slot.connection

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self._refused_reads = self._refused_reads, []
        settled += self._own_session.take_settled()
        settled += self._calls.take_settled()
        settled += self._relays.take_settled()
        for slot in settled:
            self._unanswered.pop(slot, None)
            self._memory.pending_bytes -= slot.size
        if self._is_busy:
            for slot in settled:
                slot.connection.answered_at = self._busy_at
                if slot.reply and not slot.reply.startswith(b"-"):
                    slot.connection.served_at = self._busy_at
        if self.slow_writes.running:
            for slot in settled:
                self.slow_writes.remove(slot)
                reply = slot.reply
                if reply and reply.startswith(b"-") and _TOO_MUCH_WORK in reply:
                    self._refuse_slow_writes(slot.connection)
        return settled

    def _refuse_slow_writes(self, connection: Connection) -> None:
        """Refuses those in a backlog, after the ceiling: each could take seconds, and fail too."""
        kept: list[tuple[Request, ReplySlot]] = []
        while connection.backlog:
            request, _ = connection.backlog[0]
            if request.cost_keys and not self.slow_writes.are_quick(request.cost_keys):
                self._refuse_first_of_backlog(
                    connection, write_refusal=BEHIND_TOO_MUCH_WORK, read_refusal=READ_UNAVAILABLE
                )
            else:
                kept.append(connection.backlog.popleft())
        connection.backlog.extend(kept)

    def write_settled(self, connection: Connection) -> None:
        """Sees that reads which ran with a write get their answers soon after it."""
        if connection.running[ReadBeforeWrite] and not connection.running[Write]:
            self._needs_commit_index = True

    def forget(self, connection: Connection) -> None:
        """Forgets the requests of a client that has disconnected, unless they are under way."""
        for slot in connection.slots_not_running():
            self.slow_writes.remove(slot)
            self._memory.pending_bytes -= slot.size
            self._unanswered.pop(slot, None)

    # ------------------------------------------------------------------ timeouts and refusals

    def expire(
        self, now: int, *, refusal: bytes | None, finishes_begun: bool, is_hopeless: bool
    ) -> None:
        """Answers requests that have timed out or that this node cannot serve.

        Args:
            now: the present time.
            refusal: the answer to all requests, because this node cannot reach a leader; None if
                it can, or may soon.
            finishes_begun: whether requests that were submitted before wait for their outcome
                all the same.
            is_hopeless: whether no request should wait any longer.
        """
        self._refusal, self._finishes_begun = refusal, finishes_begun
        self._is_busy = self._replica.is_working(now)
        if self._is_busy:
            self._busy_at = now
        if refusal is not None:
            self._refuse(refusal)
        elif is_hopeless:
            while self._unanswered:
                self._abandon_first(write_refusal=NOT_EXECUTED, read_refusal=READ_UNAVAILABLE)
        self._abandon_due(now)
        for lost in self._reads_with_writes.take_lost(self._own_session.session):
            del self._unanswered[lost.slot]
            self._abandon(
                lost.slot, lost, write_refusal=NOT_EXECUTED, read_refusal=READ_UNAVAILABLE
            )

    def time_out_requests_of(self, connections: dict[int, Connection]) -> None:
        """Answers the requests of these connections, by id, as if their time had passed."""
        if not any(each.is_running or each.backlog for each in connections.values()):
            return
        for slot, pending in list(self._unanswered.items()):
            is_concerned = slot.connection.id in connections and slot in self._unanswered
            if is_concerned and not isinstance(pending, PendingRelay):
                del self._unanswered[slot]
                self._abandon(
                    slot, pending, write_refusal=NOT_EXECUTED, read_refusal=READ_UNAVAILABLE
                )

    def deadline(self, now: int) -> int | None:
        """Returns when a request times out or has to be repeated."""
        if self._refusal is not None and any(map(self._is_refused, self._unanswered.values())):
            return now  # they began after the others were refused
        due = self._due(next(iter(self._unanswered))) if self._unanswered else None
        if self._can_submit:
            due = earliest(due, self._own_session.deadline())
            due = earliest(due, self._calls.deadline())
        return due

    def _due(self, slot: ReplySlot) -> int:
        """Returns when a request times out: later if the node has been busy since it began."""
        timeout_us, busy_at = self._limits.command_timeout_us, self._busy_at
        if busy_at < slot.deadline - timeout_us or self._is_leaving:
            return slot.deadline
        return slot.deadline + timeout_us // 2

    def _abandon_due(self, now: int) -> None:
        """Abandons the requests that have timed out.

        A request's time begins when it begins, so that a long pipeline gets the time that it takes.
        But when one request of a connection has timed out, those that have waited behind it for as
        long are abandoned too, and so are the slow writes that have waited for it.
        """
        timeout_us = self._limits.command_timeout_us
        while self._unanswered:
            slot, pending = next(iter(self._unanswered.items()))
            if self._due(slot) > now:
                return
            connection = slot.connection
            served_at, extends = connection.served_at, pending is not None and not self._is_leaving
            if served_at is not None and slot.deadline < served_at + timeout_us and extends:
                self._extend(slot, served_at)  # the client's timeout counts from that reply too
                continue
            if (
                pending is None or self._makes_progress(slot, pending, now)
            ) and not self._is_leaving:
                self._extend(slot, now)
                self.slow_writes.end_deferral(slot)
                continue
            self._abandon_first(write_refusal=NOT_EXECUTED, read_refusal=READ_UNAVAILABLE)
            self._refuse_backlog(connection, arrived_by=now - timeout_us)
            if slot in self.slow_writes.running:
                for waiting in [*self.slow_writes.waiting]:
                    self._refuse_backlog(waiting.connection, arrived_by=now - timeout_us)

    def _refuse_backlog(self, connection: Connection, *, arrived_by: int) -> None:
        while connection.backlog and connection.backlog[0][1].arrived_at <= arrived_by:
            self._refuse_first_of_backlog(
                connection, write_refusal=NOT_EXECUTED, read_refusal=READ_UNAVAILABLE
            )

    def _makes_progress(self, slot: ReplySlot, pending: PendingRequest, now: int) -> bool:
        """Whether a request waits for long commands, or for large data that is on its way."""
        timeout_us, moved_at = self._limits.command_timeout_us, self._replica.moved_at
        if self._is_busy and slot.kind is not Write:
            return True
        if not self.extends_deadlines:
            return False
        if self._replica.raft.handles_large_entry:
            return True
        if moved_at is not None and now < moved_at + timeout_us:
            return True
        if self._is_busy:
            return False
        # It may also be on its way to the disks. A transaction takes far less there than in memory.
        size = sum(map(len, pending.commands)) if isinstance(pending, PendingWrite) else slot.size
        writing_us = size // SLOWEST_DISK_BYTES_PER_US if size > LARGE_DATA_BYTES else 0
        return now < slot.arrived_at + timeout_us + writing_us

    def _refuse(self, refusal: bytes) -> None:
        for slot, pending in list(self._unanswered.items()):
            if slot in self._unanswered and self._is_refused(pending):
                del self._unanswered[slot]
                self._abandon(slot, pending, write_refusal=refusal, read_refusal=refusal)

    def _is_refused(self, pending: PendingRequest | None) -> bool:
        match pending:
            case PendingWrite(seq=number) | PendingCall(submissions=number):
                return not self._finishes_begun or number == 0
            case PendingRelay():  # needs neither this node's state nor a leader
                return False
            case _:
                return True

    def _abandon_first(self, *, write_refusal: bytes, read_refusal: bytes) -> None:
        """Settles the oldest request, with its refusal if it was not executed and never will be."""
        slot, pending = self._unanswered.popitem(last=False)
        self._abandon(slot, pending, write_refusal=write_refusal, read_refusal=read_refusal)

    def _abandon(
        self,
        slot: ReplySlot,
        pending: PendingRequest | None,
        *,
        write_refusal: bytes,
        read_refusal: bytes,
    ) -> None:
        match pending:
            case PendingWrite():
                self._reads_with_writes.write_abandoned(pending)
                self._own_session.abandon(pending, write_refusal)
            case PendingCall():
                self._calls.abandon(pending, write_refusal)
            case PendingRelay(ticket=ticket):
                self._relays.answer(ticket)
            case PendingRead(ticket=ticket):
                del self._reads[ticket]
                self._reads_with_writes.settled(pending)
                if self._new_reads.pop(ticket, None) is None:
                    self._replica.cancel_read(ticket)
                slot.reply = read_refusal
                self._refused_reads.append(slot)
            case None:
                while slot.reply is None:  # earlier requests of the backlog first
                    self._refuse_first_of_backlog(
                        slot.connection, write_refusal=write_refusal, read_refusal=read_refusal
                    )

    def _refuse_first_of_backlog(
        self, connection: Connection, *, write_refusal: bytes, read_refusal: bytes
    ) -> None:
        _, slot = connection.backlog[0]
        self.slow_writes.remove(slot)
        self._unanswered.pop(slot, None)
        self._memory.pending_bytes -= slot.size
        connection.refuse_first_of_backlog(read_refusal if slot.kind is Read else write_refusal)
        self._active[connection.id] = connection
