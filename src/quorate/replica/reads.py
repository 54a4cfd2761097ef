"""Queues linearizable reads until this node's state is recent enough to answer them.

In `IndexedReads`, a read waits for a *read index* (an index that the leader has confirmed),
and then until this node has applied the log up to that index. In `ReadsBeforeWrites`, a read needs
no read index: it is answered just before this node applies the write that follows it.
"""

from collections import deque
from collections.abc import Callable

from quorate.replica.outcomes import ReadAnswered, ReadReady


class IndexedReads[QueryT]:
    """Reads that wait for a read index (Raft §6.4) and then until its entry is applied.

    Reads that arrive while an index is requested share the next one.
    """

    def __init__(self) -> None:
        self._arrived: dict[int, QueryT | None] = {}
        self._requested: dict[int, QueryT | None] | None = None
        self._confirmed: deque[tuple[int, dict[int, QueryT | None]]] = deque()
        self._needs_renewal = False
        self._next_ticket = 1

    def add(self, ticket: int, query: QueryT | None) -> None:
        """Queues a read for the next read index."""
        self._arrived[ticket] = query

    def cancel(self, ticket: int) -> None:
        """Drops a read, whichever stage it has reached."""
        self._arrived.pop(ticket, None)
        if self._requested is not None:
            self._requested.pop(ticket, None)
        for _, reads in self._confirmed:
            reads.pop(ticket, None)

    @property
    def has_reads(self) -> bool:
        """Whether any read waits, at whichever stage."""
        return bool(self._arrived) or self._requested is not None or bool(self._confirmed)

    @property
    def has_confirmed(self) -> bool:
        return bool(self._confirmed)

    @property
    def needs_index(self) -> bool:
        """Whether the next read index can be requested, and reads wait for it."""
        return self._requested is None and (bool(self._arrived) or self._needs_renewal)

    def request_index(self) -> int | None:
        """Returns a ticket to request the next read index with, or None if none is needed yet."""
        if not self.needs_index:
            return None
        self._requested, self._arrived, self._needs_renewal = self._arrived, {}, False
        ticket = self._next_ticket
        self._next_ticket += 1
        return ticket

    def confirm(self, index: int) -> None:
        """Assigns a read index to the reads that requested it, and to earlier ones above it."""
        reads, self._requested = self._requested, None
        assert reads is not None, "one index for each request"
        while self._confirmed and self._confirmed[-1][0] > index:
            reads = self._confirmed.pop()[1] | reads
        self._confirmed.append((index, reads))

    def renew(self, commit_index: int) -> None:
        """Requests another index in a new term, whose log may never reach an uncommitted one."""
        self._needs_renewal = bool(self._confirmed) and self._confirmed[-1][0] > commit_index

    def take_ready(self, last_applied: int) -> list[ReadReady]:
        """Returns the reads whose index is applied, in order of arrival."""
        ready: list[ReadReady] = []
        while self._confirmed and self._confirmed[0][0] <= last_applied:
            _, reads = self._confirmed.popleft()
            for ticket, query in reads.items():
                ready.append(ReadReady(ticket, query))
        return ready


class ReadsBeforeWrites[QueryT, ResultT]:
    """Reads that are answered just before the write that follows them is executed.

    A read that a client sent before a write must not see that write, and a read sent after it must.
    Neither has to wait for the other: this node answers the read from its state just before it
    applies the write. That is linearizable without a read index. The write is submitted after the
    read arrived, so in the log it follows everything that was acknowledged before the read.

    The read gets no answer if this node never applies the write itself. That happens if the write
    is abandoned, or if the node installs a snapshot that covers it.
    """

    def __init__(self) -> None:
        self._session = 0
        self._waiting: dict[int, list[tuple[int, QueryT]]] = {}  # by number of the write, ascending
        self._answered: list[ReadAnswered] = []

    def add(self, ticket: int, query: QueryT, *, session: int, seq: int) -> None:
        """Adds a read before write `seq` is submitted. Sequence numbers must never decrease.

        Reads that wait for an earlier session's writes are dropped.
        """
        if session != self._session:
            self._session = session
            self._waiting.clear()
        self._waiting.setdefault(seq, []).append((ticket, query))

    def has_reads_for(self, session: int) -> bool:
        """Whether reads wait for writes of this session."""
        return session == self._session and bool(self._waiting)

    def answer(self, seq: int, query: Callable[[QueryT], ResultT]) -> None:
        """Answers the reads waiting for write `seq`, and drops those waiting for earlier writes."""
        while self._waiting and (first := next(iter(self._waiting))) <= seq:
            reads = self._waiting.pop(first)
            if first == seq:
                # A query may pause, and `take_answered` replaces the list meanwhile.
                answered = [ReadAnswered(ticket, query(asked)) for ticket, asked in reads]
                self._answered += answered

    @property
    def has_answered(self) -> bool:
        return bool(self._answered)

    def take_answered(self) -> list[ReadAnswered]:
        """Returns the reads that were answered since the last call."""
        answered, self._answered = self._answered, []
        return answered
