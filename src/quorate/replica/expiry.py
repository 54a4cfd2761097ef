"""Makes keys expire on time, even while no client is writing.

Only a log entry can expire a key, so the leader appends an empty entry when a deadline passes
(`ExpiryEntries`). Until that entry is applied, the key is *overdue*, and reads of the key wait
(`OverdueReads`). A read must not hide the key by its own clock: a later read on another node could
still find it.
"""

from typing import Final

from quorate.raft.core import Raft
from quorate.raft.entry import EntryKind
from quorate.replica.outcomes import ReadReady
from quorate.replica.reads import IndexedReads
from quorate.replica.replicated_state import ReplicatedState

EXPIRY_INTERVAL_US: Final = 50_000
"""The leader appends entries for expiring keys no more often than this."""
SHORT_INTERVAL_US: Final = 5_000
"""The interval while clients are reading, or while each entry frees or converts some keys."""
RETRY_US: Final = 2_000
"""How long a read of an overdue key waits before it requests another read index."""


class ExpiryEntries[QueryT, ResultT]:
    """Appends the entries that the state machine needs, if this node leads."""

    def __init__(self, raft: Raft) -> None:
        self.next_deadline_ms: int | None = None
        """The cluster time at which an entry is needed, as of the last `update`; read-only."""
        self._raft = raft
        self._is_behind = False  # whether this leader then had committed entries left to apply
        self._checked_at = 0
        self._interval_us = 0
        self._checked_index = 0

    def update(self, state: ReplicatedState[QueryT, ResultT], *, is_held: bool) -> None:
        """Notes when the next key expires. `is_held` says whether the next entry has to wait.

        A leader with unapplied entries must assume that a key expires soon. Its followers may have
        applied more, and may be answering reads of keys that the leader has not seen yet.
        """
        raft = self._raft
        self._is_behind = raft.is_leader and state.last_applied < raft.commit_index
        if is_held:
            self.next_deadline_ms = None  # the wait may last for hours
        elif self._is_behind:
            self.next_deadline_ms = raft.last_time_ms + EXPIRY_INTERVAL_US // 1000
        elif not state.is_entry_open:
            self.next_deadline_ms = state.next_deadline_ms

    def note_read(self) -> None:
        """Shortens the current interval, because this read may be waiting for the next entry."""
        self._interval_us = min(self._interval_us, SHORT_INTERVAL_US)

    def deadline(self) -> int | None:
        """Returns when to call `wake` next."""
        deadline_ms = self.next_deadline_ms
        if deadline_ms is None or not self._raft.is_leader:
            return None
        reached_at = self._raft.reached_at(deadline_ms)
        return None if reached_at is None else max(reached_at, self._checked_at + self._interval_us)

    def wake(self, state: ReplicatedState[QueryT, ResultT], now: int) -> None:
        """Appends an entry if one is due, unless a client's write already serves the purpose."""
        raft, due = self._raft, self.deadline()
        if due is None or now < due:
            return
        self._checked_at, self._interval_us = now, EXPIRY_INTERVAL_US
        if self._is_behind or state.is_entry_open:  # the next deadline is unknown
            raft.propose(b"", now, kind=EntryKind.NO_OP)
            return
        deadline_ms = state.next_deadline_ms or 0
        if deadline_ms <= state.time_ms:
            self._interval_us = SHORT_INTERVAL_US
            is_needed = raft.last_index == self._checked_index
        else:  # an entry that is not committed yet may suffice
            is_needed = raft.last_time_ms < deadline_ms
        if is_needed:
            raft.propose(b"", now, kind=EntryKind.NO_OP)
        self._checked_index = raft.last_index


class OverdueReads[QueryT, ResultT]:
    """Holds back the reads of overdue keys, and retries them.

    A retry requests a new read index, which also makes the leader append the entry sooner and
    report its commit. Keys that become overdue after a read's first attempt do not delay the read.
    """

    def __init__(self, reads: IndexedReads[QueryT]) -> None:
        self.retry_at: int | None = None
        """When to call `wake`; read-only."""
        self._reads = reads
        self._waiting: dict[int, QueryT] = {}
        self._first_ms: dict[int, int] = {}  # the cluster time of the first attempt, by ticket

    def hold_back(
        self,
        ready: list[ReadReady],
        state: ReplicatedState[QueryT, ResultT] | None,
        *,
        time_ms: int,
        now: int,
    ) -> list[ReadReady]:
        """Returns the reads that may be answered at cluster time `time_ms`, and keeps the others.

        Args:
            state: None while a paused task is using the state. All reads then pass.
        """
        deadline_ms = None if state is None else state.next_deadline_ms
        if not self._first_ms and (deadline_ms is None or deadline_ms > time_ms):
            return ready
        passed: list[ReadReady] = []
        for read in ready:
            first_ms = min(self._first_ms.pop(read.ticket, time_ms), time_ms)
            if state is None or read.query is None or not state.is_overdue(read.query, first_ms):
                passed.append(read)
                continue
            self._waiting[read.ticket], self._first_ms[read.ticket] = read.query, first_ms
            if self.retry_at is None:
                self.retry_at = now + RETRY_US
        return passed

    def cancel(self, ticket: int) -> None:
        self._waiting.pop(ticket, None)
        self._first_ms.pop(ticket, None)

    def wake(self, now: int) -> None:
        if self.retry_at is not None and now >= self.retry_at:
            for ticket, query in self._waiting.items():
                self._reads.add(ticket, query)
            self._waiting, self.retry_at = {}, None
