"""Handles linearizable reads, from request to reply.

A read is *pending* until the node has applied the log up to its read index. It then waits in the
`ReadQueue` until no long command is using the state, and there is room for its reply. A read that
may take long runs in slices, as does the encoding of its reply. When the state is free again, quick
reads run first, followed by long reads in the order in which they started waiting.

A read may also run together with the write that follows it in a pipeline. It is then answered just
before the write is applied (`replica.reads.ReadsBeforeWrites`). Its reply uses memory from then on,
even if earlier replies are still missing, and a pipeline may request a large value a thousand
times. So memory is reserved first, within the output limits. If none is available, the read waits
until all earlier writes are answered.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final

from quorate.kv.definitions.definition import Returns
from quorate.kv.reads import Query, TransactionQuery, is_too_long, read
from quorate.node.calls.requests import Read
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.in_flight.own_session import PendingWrite
from quorate.node.turn import NodePart, NodeParts, TicketHolder, Turn
from quorate.protocol.replies import Reply
from quorate.replica.outcomes import ReadAnswered, Report
from quorate.wire.resp_reply import encode_reply

_NO_TICKET: Final = -1

QUICK_REPLY_BYTES: Final = 4 * 1024 * 1024
"""A read with a larger reply runs in slices, whatever its command."""


class PendingRead(TicketHolder):
    """A client's read that is not confirmed yet."""

    __slots__ = ("_reads", "read", "reserved_bytes", "slot", "ticket")

    def __init__(
        self, reads: PendingReads, slot: ReplySlot, read: Read, reserved_bytes: int
    ) -> None:
        self._reads = reads
        self.ticket = 0
        self.slot = slot
        self.read = read
        self.reserved_bytes = reserved_bytes
        """The memory reserved for the reply, if the read runs with a write."""

    def take_report(self, report: Report, _now: int) -> None:
        if type(report) is ReadAnswered:
            self._reads.answer(self, report.result)
        else:
            self._reads.confirm(self)

    def may_pause(self, report: Report) -> bool:
        return type(report) is ReadAnswered


class _AwaitedIndex(TicketHolder):
    def __init__(self, action: Callable[[int], None]) -> None:
        self._action = action

    def take_report(self, report: Report, _now: int) -> None:
        self._action(report.ticket)


class PendingReads:
    """A node's reads that are not confirmed yet.

    Args:
        unanswered: `InFlight.unanswered`. A read is removed from it when confirmed.
    """

    def __init__(self, parts: NodeParts, unanswered: OrderedDict[ReplySlot, Any]) -> None:
        self.new: dict[int, Any] = {}
        """The queries not yet passed to the replica, by ticket; None for a bare read index."""
        self.parked: list[PendingRead] = []
        """The reads that were confirmed while the state was busy. They can still time out."""
        self.has_outage = False
        self._limits = parts.limits
        self._replica = parts.replica
        self._tickets = parts.tickets
        self._unanswered = unanswered
        self._reserved_bytes = 0
        self._unsubmitted: dict[PendingWrite, list[PendingRead]] = {}
        self._session: int | None = None
        self._submitted: dict[int, PendingRead] = {}  # with writes, by ticket

    def request_index(self, action: Callable[[int], None] | None = None) -> int:
        """Begins a read that only brings the state up to date; returns its ticket.

        The action gets that ticket once the state has passed the read index. There is no timeout.
        """
        ticket = self._tickets.issue(None if action is None else _AwaitedIndex(action))
        self.new[ticket] = None
        return ticket

    def cancel(self, ticket: int) -> None:
        """Drops a read that needs no answer any more, unless it has had its report."""
        if self._tickets.cancel(ticket) and self.new.pop(ticket, None) is None:
            self._replica.cancel_read(ticket)

    def submit_new(self) -> None:
        new, self.new = self.new, {}
        for ticket, query in new.items():
            self._replica.read(ticket, query)

    def confirm(self, pending: PendingRead) -> None:
        """Lets a read be answered as soon as its reply can be sent."""
        if self.has_outage:
            return  # it stays unanswered, and `Timeouts` fails it
        slot = pending.slot
        if slot.connection.activity.has_begun_write and self._replica.tasks.is_busy:
            self.parked.append(pending)  # after a long silence, the client may retry its pipeline
            return
        del self._unanswered[slot]
        slot.confirm(pending.read)
        if slot.connection.is_gone:
            slot.drop()
        else:
            slot.connection.activate()

    def confirm_parked(self) -> None:
        parked, self.parked = self.parked, []
        for pending in parked:
            if pending.slot.stage == Stage.SENT:
                self.confirm(pending)

    # ------------------------------------------------------------------ reads with writes

    def answer(self, pending: PendingRead, result: Reply) -> None:
        slot, connection = pending.slot, pending.slot.connection
        del self._unanswered[slot]
        self.settled(pending)
        slot.finish(encode_reply(pending.read.reply(result), slot.protocol))
        if not connection.is_gone:  # checked only now, since the encoding may pause
            connection.settle(slot)
            connection.activate()

    def reserve(self, connection: Connection, count: int) -> list[int] | None:
        """Reserves memory for the replies to the first reads of a connection's backlog.

        Returns:
            The bytes for each read; None if there is not enough memory for all, one may take
            long, or the state is busy.
        """
        if self._replica.tasks.is_busy:
            return None
        requests = [request for request, _ in islice(connection.backlog, count)]
        reads = [request for request in requests if isinstance(request, Read)]
        if any(read.may_take_long for read in reads):
            return None  # they would all be answered in one turn
        sizes = [self._longest_reply(read.query, connection) for read in reads]
        size = sum(sizes)
        if (
            connection.running.reserved_bytes + size > self._limits.connection_output_bytes
            or self._reserved_bytes + size > self._limits.node_output_bytes
        ):
            return None
        connection.running.reserve(size)
        self._reserved_bytes += size
        return sizes

    def add_before(self, write: PendingWrite, reads: list[PendingRead]) -> None:
        """Adds the reads before a write that was not submitted yet."""
        self._unsubmitted[write] = reads

    def add_author(self, write: PendingWrite, author: Query) -> None:
        """Lets a query without a reply run before each command of a write, after its reads."""
        write.author = author
        self._unsubmitted[write] = []

    def submit_before(self, writes: tuple[PendingWrite, ...], session: int) -> None:
        """Requests the reads before these writes, which are submitted next."""
        if not self._unsubmitted:
            return
        self._session = session
        for write in writes:
            reads = self._unsubmitted.pop(write, None)
            if reads is None:
                continue
            for pending in reads:
                if pending.slot.reply is not None:
                    continue  # it has timed out: a large write gets more time
                self._submitted[pending.ticket] = pending
                query = pending.read.query
                self._replica.read_before_write(
                    pending.ticket, query, session=session, seq=write.seq
                )
            if write.author is not None:
                for seq in range(write.seq, write.seq + len(write.commands)):
                    self._replica.read_before_write(
                        _NO_TICKET, write.author, session=session, seq=seq
                    )

    def has_lost(self, session: int | None) -> bool:
        """Whether reads wait for writes of an earlier session, and so get no answer."""
        return bool(self._submitted) and session != self._session

    def take_lost(self) -> list[PendingRead]:
        lost, self._submitted = self._submitted, {}
        return list(lost.values())

    def write_abandoned(self, write: PendingWrite) -> list[PendingRead]:
        """Forgets a write that may never be submitted; returns the reads that waited for it."""
        return self._unsubmitted.pop(write, [])

    def settled(self, read: PendingRead) -> None:
        """Releases the memory of a read that has its reply or needs none."""
        self._reserved_bytes -= read.reserved_bytes
        self._submitted.pop(read.ticket, None)

    def _longest_reply(self, query: object, connection: Connection) -> int:
        """Returns an upper bound for the size of the values after the preceding writes."""
        if not isinstance(query, Query):
            return 0
        if query.command.returns is not Returns.VALUES and not isinstance(query, TransactionQuery):
            return 0
        keys = query.arguments[1:]
        lengths = [
            self._replica.query(read(b"STRLEN", key, database=query.database)) for key in keys
        ]
        return sum(length for length in lengths if isinstance(length, int)) + (
            len(keys) * connection.running.written_bytes
        )


class ReadQueue(NodePart):
    """Executes confirmed reads when the state is free and there is room for their replies."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.wanting_room: OrderedDict[int, Connection] = OrderedDict()
        """The connections with a read that waits for room, by id."""
        self._replica = parts.replica
        self._tasks = parts.replica.tasks
        self._memory = parts.get(ConnectionTable).memory
        self._active = parts.get(ConnectionTable).active
        self._has_keys = parts.service.has_keys  # other state machines are never queried here
        self._quick: dict[int, Connection] = {}
        self._long: dict[int, Connection] = {}
        self._running: ReplySlot | None = None
        self._reply = b""
        self._last_served = 0  # the connection of the last long read

    @property
    def _needs_state(self) -> bool:
        """Whether a read runs, or waits for the state."""
        return bool(self._quick or self._long) or self._running is not None

    def answer(self, slot: ReplySlot, now: int) -> bool:
        """Gives a read its reply, or returns False and activates its connection later."""
        read, connection = slot.read, slot.connection
        assert read is not None
        if not read.may_take_long:
            if self._tasks.is_busy:
                self._quick[connection.id] = connection
                return False
            if self._answer_at_once(slot, read):
                return True
        if not self._tasks.may_read:
            if slot is not self._running:
                self._long[connection.id] = connection
            return False
        self._running, self._last_served = slot, connection.id
        self._tasks.read(self._execute_running, now)
        if self._tasks.is_busy:
            return False
        slot.finish(self._take_reply())
        return True

    def lacks_room_for(self, connection: Connection) -> bool:
        """Whether a connection has a ready read, and the node has no room for replies."""
        return connection.next_ready_read() is not None and self._memory.is_full_of_replies

    def wait_for_room(self, connection: Connection) -> None:
        """Queues a connection for `take_while_room`."""
        self.wanting_room[connection.id] = connection

    def take_while_room(self) -> Iterator[Connection]:
        """Yields queued connections in turn, each at most once, while there is room for replies."""
        for _ in range(len(self.wanting_room)):
            if self._memory.is_full_of_replies:
                return
            yield self.wanting_room.popitem(last=False)[1]

    def begin_turn(self, _turn: Turn) -> None:
        """Settles a long read that has ended, and activates the waiting connections."""
        if self._tasks.is_busy or not self._needs_state:
            return
        slot = self._running
        if slot is not None:
            reply = self._take_reply()
            if not slot.connection.is_gone:
                slot.finish(reply)
                slot.connection.settle(slot)
                slot.connection.activate()
        ordered = self._quick | self._long | self._active
        if self._last_served in ordered:
            ordered[self._last_served] = ordered.pop(self._last_served)
        self._quick, self._long = {}, {}
        self._active.clear()
        self._active.update(ordered)

    def has_work(self, _turn: Turn) -> bool:
        return bool(self.wanting_room)

    def deadline(self, now: int) -> int | None:
        may_get_state = self._needs_state and not self._tasks.awaits_snapshot
        if may_get_state or (self.wanting_room and self._memory.has_room_next_turn):
            return now
        return None

    def is_idle(self) -> bool:
        return not self._needs_state and not self.wanting_room

    def forget(self, connection: Connection, _now: int) -> None:
        self._quick.pop(connection.id, None)
        self._long.pop(connection.id, None)
        self.wanting_room.pop(connection.id, None)

    def _answer_at_once(self, slot: ReplySlot, read: Read) -> bool:
        """Answers a quick read; returns False if its reply is so large that it needs slices."""
        query: object = read.query
        result: Reply
        if not self._has_keys:
            result = None  # the read of a backup, which only has to be confirmed
        elif isinstance(query, Query) and query.max_reply_bytes > QUICK_REPLY_BYTES:
            quick = query.copy()
            quick.max_reply_bytes = QUICK_REPLY_BYTES
            result = self._replica.query(quick)
            if is_too_long(result):
                slot.read = Read(query, read.to_reply, may_take_long=True)
                return False
        else:
            result = self._replica.query(read.query)
        slot.finish(encode_reply(read.reply(result), slot.protocol))
        return True

    def _execute_running(self) -> None:
        slot = self._running
        assert slot is not None
        read = slot.read
        assert read is not None
        self._reply = encode_reply(read.reply(self._replica.query(read.query)), slot.protocol)

    def _take_reply(self) -> bytes:
        reply, self._reply, self._running = self._reply, b"", None
        return reply
