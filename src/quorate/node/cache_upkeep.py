"""The writes that a node makes for a policy that evicts.

Reads do not pass the log, so each node reports there which keys it has read. And the leader lets
the data shrink while it is above `maxmemory`, because no client may write to make that happen.
"""

from typing import Final

from quorate.kv.data.events.records import Event, KeysRead, SettingsChanged
from quorate.kv.formats.entries import MAX_MARKED_READS, MarkReads, Shrink, encode_request
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.requests.pending import PendingRequests
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.replies import Reply

PERIOD_US: Final = 1_000_000
BUSY_PERIOD_US: Final = 100_000
"""The period while keys are evicted: a small cache may be replaced within a second."""
MAX_UNREPORTED_READS: Final = 8 * MAX_MARKED_READS
"""Reads of further keys do not count while a node cannot report this many."""


class CacheUpkeep(NodePart):
    """Submits reports of reads and `Shrink`, at most one of each at a time.

    It is awake while the cluster evicts, and the node is not stopping.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._writes = parts.get(PendingRequests).node_writes
        self._counts = parts.get(Meter).keys
        self._overview = parts.get(Overview)
        self._reads: set[int] = set()
        self._is_reporting = False
        self._is_shrinking = False
        self._is_leaving = False
        self._evicted = 0
        self._stuck_bytes = 0  # the size of the data when a `Shrink` last found no victim
        parts.listen(self, KeysRead, SettingsChanged)
        self.sleep()

    def take_event(self, event: Event, _now: int) -> None:
        if isinstance(event, KeysRead):
            if len(self._reads) < MAX_UNREPORTED_READS:
                self._reads.update(event.key_hashes)
        elif isinstance(event, SettingsChanged):
            self._restart(evicts=event.settings.evicts and not self._is_leaving)

    def _restart(self, *, evicts: bool) -> None:
        self._stuck_bytes = 0
        self.set_timer(0 if evicts else None)
        if evicts:
            self.wake()
        else:
            self._reads.clear()
            self.sleep()

    def leave(self) -> None:
        """Adds no further writes, since a node that stops waits for them."""
        self._is_leaving = True
        self._restart(evicts=False)

    def advance(self, turn: Turn) -> None:
        """Adds the writes that are due."""
        now = turn.now
        is_due = now >= (self.timer_at or 0)
        if len(self._reads) >= (1 if is_due else MAX_MARKED_READS) and not self._is_reporting:
            self._report_reads(now)
        if is_due:
            is_busy, self._evicted = self._counts.evicted != self._evicted, self._counts.evicted
            self.set_timer(now + (BUSY_PERIOD_US if is_busy else PERIOD_US))
            if self._raft.is_leader and not self._is_shrinking and self._is_worth_shrinking():
                self._shrink(now)

    def _report_reads(self, now: int) -> None:
        key_hashes = [self._reads.pop() for _ in range(min(len(self._reads), MAX_MARKED_READS))]
        self._is_reporting = True
        self._writes.add(encode_request(MarkReads(key_hashes)), self._end_report, now)

    def _end_report(self, _reply: Reply, _now: int) -> None:
        self._is_reporting = False

    def _is_worth_shrinking(self) -> bool:
        figures = self._overview.figures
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
            self._stuck_bytes = self._overview.figures.data_bytes
        elif reply == 1 and self.is_awake and self._raft.is_leader:
            self._shrink(now)
