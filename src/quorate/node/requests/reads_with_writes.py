"""Lets reads run together with the write behind them, as far as there is memory for their replies.

Such a read is answered right before the write is applied (`replica.reads.ReadsBeforeWrites`). Its
reply exists from then on, even if earlier replies are still missing, and a pipeline may request a
large value a thousand times. So memory is reserved first. If there is none, the read waits until
all earlier writes are answered.
"""

from collections import OrderedDict
from collections.abc import Callable
from itertools import islice
from typing import Any, Final

from quorate.kv.reads import Query, TransactionQuery, read
from quorate.kv.table.definition import Returns
from quorate.node.calls.requests import Read
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.requests.records import PendingWrite
from quorate.node.turn import NodeParts, TicketHolder
from quorate.protocol.replies import Reply
from quorate.replica.outcomes import ReadAnswered, Report
from quorate.wire.resp_reply import encode_reply

_NO_TICKET: Final = -1


class PendingRead(TicketHolder):
    """A client's read that is not confirmed yet."""

    __slots__ = ("_reads", "read", "reserved_bytes", "slot", "ticket")

    def __init__(
        self, reads: "PendingReads", slot: ReplySlot, read: Read, reserved_bytes: int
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


class _AwaitedIndex(TicketHolder):
    def __init__(self, action: Callable[[int], None]) -> None:
        self._action = action

    def take_report(self, report: Report, _now: int) -> None:
        self._action(report.ticket)


class PendingReads:
    """The reads of one node that are not confirmed yet.

    Args:
        unanswered: that of `PendingRequests`. A read leaves it when it is confirmed.
    """

    def __init__(self, parts: NodeParts, unanswered: OrderedDict[ReplySlot, Any]) -> None:
        self.new: dict[int, Any] = {}
        """Each `Read.query` or None that the replica has yet to get, by ticket."""
        self.parked: list[PendingRead] = []
        """Confirmed while the state was busy. They keep their timeouts."""
        self.are_refused = False
        self._limits = parts.limits
        self._replica = parts.replica
        self._tickets = parts.tickets
        self._memory = parts.get(ConnectionTable).memory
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
        if self.are_refused:
            return  # it stays unanswered, and `Timeouts` refuses it
        slot = pending.slot
        if slot.connection.has_begun_write and self._replica.jobs.is_busy:
            self.parked.append(pending)  # after a long silence, its pipeline may be sent again
            return
        del self._unanswered[slot]
        if slot.connection.is_gone:
            self._memory.pending_bytes -= slot.size
        else:
            slot.read = pending.read
            slot.connection.activate()

    def confirm_parked(self) -> None:
        parked, self.parked = self.parked, []
        for pending in parked:
            if pending.slot in self._unanswered:
                self.confirm(pending)

    # ------------------------------------------------------------------ reads with writes

    def answer(self, pending: PendingRead, result: Reply) -> None:
        slot, connection = pending.slot, pending.slot.connection
        del self._unanswered[slot]
        self.settled(pending)
        self._memory.pending_bytes -= slot.size
        reply = encode_reply(pending.read.reply(result), slot.protocol)
        if not connection.is_gone:  # checked only now, since the encoding may pause
            slot.reply = reply
            connection.settle(slot)
            connection.activate()

    def reserve(self, connection: Connection, count: int) -> list[int] | None:
        """Reserves memory for the replies to the first reads of a connection's backlog.

        Returns:
            The bytes for each read; None if there is not enough memory for all, one may take
            long, or the state is busy.
        """
        if self._replica.jobs.is_busy:
            return None
        requests = [request for request, _ in islice(connection.backlog, count)]
        reads = [request for request in requests if isinstance(request, Read)]
        if any(read.may_take_long for read in reads):
            return None  # they would all be answered in one turn
        sizes = [self._longest_reply(read.query, connection) for read in reads]
        size = sum(sizes)
        if (
            connection.reserved_bytes + size > self._limits.connection_output_bytes
            or self._reserved_bytes + size > self._limits.node_output_bytes
        ):
            return None
        connection.reserved_bytes += size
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

    def take_lost(self, session: int | None) -> list[PendingRead]:
        """Returns the reads before writes of an earlier session, which get no answer."""
        if not self._submitted or session == self._session:
            return []
        lost, self._submitted = self._submitted, {}
        return list(lost.values())

    def write_abandoned(self, write: PendingWrite) -> None:
        """Forgets a write that may never be submitted."""
        self._unsubmitted.pop(write, None)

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
            len(keys) * connection.written_bytes
        )
