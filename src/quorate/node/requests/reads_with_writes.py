"""Lets reads run together with the write behind them, as far as there is memory for their replies.

Such a read is answered right before the write is applied (`replica.reads.ReadsBeforeWrites`). Its
reply exists from then on, even if earlier replies are still missing, and a pipeline may request a
large value a thousand times. So memory is reserved first. If there is none, the read waits until
all earlier writes are answered.
"""

from itertools import islice
from typing import Final

from quorate.kv.reads import Query, TransactionQuery, read
from quorate.kv.table.definition import Returns
from quorate.node.calls.requests import Read
from quorate.node.connections.connection import Connection
from quorate.node.limits import NodeLimits
from quorate.node.requests.records import PendingRead, PendingWrite
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica

_NO_TICKET: Final = -1


class ReadsWithWrites:
    """The reads of one node that run with writes.

    Args:
        limits: `connection_output_bytes` and `node_output_bytes` bound the reserved memory too.
        replica: answers the reads.
    """

    def __init__(self, limits: NodeLimits, replica: Replica[Query, Reply]) -> None:
        self._limits = limits
        self._replica = replica
        self._reserved_bytes = 0
        self._unsubmitted: dict[PendingWrite, list[PendingRead]] = {}
        self._session: int | None = None
        self._submitted: dict[int, PendingRead] = {}  # by ticket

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

    def add(self, write: PendingWrite, reads: list[PendingRead]) -> None:
        """Adds the reads before a write that was not submitted yet."""
        self._unsubmitted[write] = reads

    def add_author(self, write: PendingWrite, author: Query) -> None:
        """Lets a query without a reply run before each command of a write, after its reads."""
        write.author = author
        self._unsubmitted[write] = []

    def submit(self, writes: tuple[PendingWrite, ...], session: int) -> None:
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
