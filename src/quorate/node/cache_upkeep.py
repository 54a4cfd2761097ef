"""The writes that a node makes for a policy that evicts.

Reads do not pass the log, so each node reports there which keys it has read. And the leader lets
the data shrink while it is above `maxmemory`, because no client may write to make that happen.
"""

from collections.abc import Callable, Sequence
from typing import Final

from quorate.kv.data.keyspace import KeyCounts
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.figures import Figures
from quorate.kv.formats.entries import MAX_MARKED_READS, MarkReads, Shrink, encode_request
from quorate.node.requests.node_writes import NodeWrites
from quorate.protocol.replies import Reply
from quorate.raft.server_state import ServerState

PERIOD_US: Final = 1_000_000
BUSY_PERIOD_US: Final = 100_000
"""The period while keys are evicted: a small cache may be replaced within a second."""
MAX_UNREPORTED_READS: Final = 8 * MAX_MARKED_READS
"""Reads of further keys do not count while a node cannot report this many."""


class CacheUpkeep:
    """Submits reports of reads and `Shrink`, at most one of each at a time.

    Args:
        raft: this node's Raft state.
        writes: submits the writes.
        counts: has the number of evicted keys.
        measure: returns the statistics of the data.

    Attributes:
        is_active: whether the cluster evicts, and the node is not stopping; read-only.
        deadline: when to call `advance` at the latest, while this is active; read-only.
    """

    def __init__(
        self,
        raft: ServerState,
        writes: NodeWrites,
        counts: KeyCounts,
        measure: Callable[[], Figures],
    ) -> None:
        self.is_active = False
        self.deadline = 0
        self._raft = raft
        self._writes = writes
        self._counts = counts
        self._measure = measure
        self._reads: set[int] = set()
        self._is_reporting = False
        self._is_shrinking = False
        self._is_leaving = False
        self._evicted = 0
        self._stuck_bytes = 0  # the size of the data when a `Shrink` last found no victim

    def configure(self, settings: ClusterSettings) -> None:
        self.is_active = settings.evicts and not self._is_leaving
        self.deadline = self._stuck_bytes = 0
        if not self.is_active:
            self._reads.clear()

    def leave(self) -> None:
        """Adds no further writes, since a node that stops waits for them."""
        self._is_leaving, self.is_active = True, False

    def add_reads(self, key_hashes: Sequence[int]) -> None:
        if len(self._reads) < MAX_UNREPORTED_READS:
            self._reads.update(key_hashes)

    def advance(self, now: int) -> None:
        """Adds the writes that are due."""
        is_due = now >= self.deadline
        if len(self._reads) >= (1 if is_due else MAX_MARKED_READS) and not self._is_reporting:
            self._report_reads(now)
        if is_due:
            is_busy, self._evicted = self._counts.evicted != self._evicted, self._counts.evicted
            self.deadline = now + (BUSY_PERIOD_US if is_busy else PERIOD_US)
            if self._raft.is_leader and not self._is_shrinking and self._is_worth_shrinking():
                self._shrink(now)

    def _report_reads(self, now: int) -> None:
        key_hashes = [self._reads.pop() for _ in range(min(len(self._reads), MAX_MARKED_READS))]
        self._is_reporting = True
        self._writes.add(encode_request(MarkReads(key_hashes)), self._end_report, now)

    def _end_report(self, _reply: Reply, _now: int) -> None:
        self._is_reporting = False

    def _is_worth_shrinking(self) -> bool:
        figures = self._measure()
        size = figures.data_bytes
        if size <= figures.settings.max_memory:
            self._stuck_bytes = 0
            return False
        return size != self._stuck_bytes

    def _shrink(self, now: int) -> None:
        self._is_shrinking = True
        self._writes.add(encode_request(Shrink()), self._end_shrink, now)

    def _end_shrink(self, reply: Reply, now: int) -> None:
        self._is_shrinking = False
        if reply == 0:
            self._stuck_bytes = self._measure().data_bytes
        elif reply == 1 and self.is_active and self._raft.is_leader:
            self._shrink(now)
