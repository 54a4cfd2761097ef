"""The writes that a node submits to set a default `maxmemory` and to support key eviction.

The state machine enforces the limit, by rejecting writes with `OOM` (`kv.definitions.full_cluster`)
or by evicting keys (`kv.eviction`). Request and reply memory is limited in `connections.memory`.

Unless `CONFIG SET` has chosen a limit, the leader of a new cluster proposes the largest limit that
is safe for the voter with the least memory (`memory_plan`). This is the cluster's first write,
because every other write needs a session, and the leader opens its own session first.

Reads do not go through the log. So under an eviction policy, each node writes to the log which keys
it has read. The leader also submits `Shrink` writes while the data exceeds `maxmemory`, because
there may be no client write to trigger eviction.
"""

from typing import Final

from quorate.cluster.levels import was_written_to
from quorate.kv.data.events.records import Event, KeysRead, SettingsChanged
from quorate.kv.formats.entries import (
    MAX_MARKED_READS,
    MarkReads,
    ProposeMaxMemory,
    Shrink,
    encode_request,
)
from quorate.node.connections.connection import ReplySlot
from quorate.node.definitions.parser import Parser
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.memory_plan import MemoryPlan
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.raft.configuration import NodeId
from quorate.storage.identity import Identity
from quorate.wire.peer_hello import Hello

PERIOD_US: Final = 1_000_000
BUSY_PERIOD_US: Final = 100_000
"""The period while keys are being evicted. A small cache may turn over within a second."""
MAX_UNREPORTED_READS: Final = 8 * MAX_MARKED_READS
"""While this many read keys are waiting to be reported, reads of other keys are ignored."""


class DefaultLimit(NodePart):
    """Chooses `maxmemory` when this node first leads, and retries that write until it succeeds."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        raft, memory_bytes = parts.replica.raft, parts.info.memory_bytes  # 0 if it is not known
        self._raft = raft
        self._chosen = parts.settings.max_memory
        self._memories = {raft.me: memory_bytes}
        self._founders = {member.id for member in parts.identity.members}
        self._index_at_start = raft.last_index
        self._is_restored = _is_first_start_with_data(parts.identity, raft.last_index)
        has_basis = memory_bytes > 0 or self._chosen is not None
        self._has_decided = not (parts.service.has_keys and has_basis)
        self._computed = 0  # the limit that this node has derived from the voters, if it has
        self._wanted: int | None = None
        self._slot: ReplySlot | None = None
        self._next_at = 0
        if self._has_decided:
            self.sleep()

    def peer_announced(self, hello: Hello, _date_ms: int, _now: int) -> None:
        self.announced(hello.sender, hello.memory_bytes)

    def announced(self, node: NodeId, memory_bytes: int) -> None:
        """Records a node's memory. An initial member that starts late may lower the limit."""
        is_late = node in self._founders and node not in self._memories
        if self._raft.configuration.member(node) is not None:
            self._memories[node] = memory_bytes
        if is_late and self._safe_limit < self._computed and self._has_room():
            self._wanted = self._computed = self._safe_limit
            self._slot, self._next_at = None, 0
            self.wake()

    def advance(self, turn: Turn) -> None:
        now = turn.now
        if not self._has_decided:
            if not self._raft.is_leader:
                return
            self._decide(self.parts.replica.state.last_applied)
        slot = self._slot
        if slot is not None and slot.reply is not None:
            self._slot = None
            if not slot.reply.startswith(b"-"):
                self._wanted = None
        if self._wanted is None:
            if self._has_decided:
                self.sleep()
        elif self._slot is None and now >= self._next_at:
            self._next_at = now + self.parts.limits.command_timeout_us
            command = encode_request(ProposeMaxMemory(self._wanted, self._chosen is None))
            self._slot = self.parts.get(InFlight).add_first(command, now)

    def _decide(self, last_applied: int) -> None:
        if self._is_restored and last_applied < self._index_at_start:
            return  # the restored cluster's level and data size are not known yet
        if self.parts.get(Parser).level < Since.FITTED_MEMORY:
            self._is_restored = False  # it can only reach that level through an upgrade
            return
        self._has_decided = True
        if self._chosen is not None:
            self._wanted = self._chosen
        elif not was_written_to(self._raft) or (self._is_restored and self._has_room()):
            self._wanted = self._computed = self._safe_limit

    def _has_room(self) -> bool:
        """Whether the data could still grow by a quarter below the limit."""
        if self.parts.replica.tasks.awaits_snapshot:
            return False  # the data's size is not known
        return self.parts.get(Overview).figures.data_bytes * 5 // 4 <= self._safe_limit

    @property
    def _safe_limit(self) -> int:
        """The largest limit that is safe for every voter that has announced its memory."""
        memories = [self._memories.get(voter.id, 0) for voter in self._raft.configuration.voters]
        known = [memory for memory in memories if memory]
        plan = MemoryPlan(min(known, default=self._memories[self._raft.me]))
        return plan.max_memory_at(self.parts.get(Parser).level)


class CacheUpkeep(NodePart):
    """Submits `MarkReads` and `Shrink` writes, at most one of each at a time.

    This part is awake while an eviction policy is set and the node is not stopping.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._writes = parts.get(InFlight).node_writes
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


def _is_first_start_with_data(identity: Identity, last_index: int) -> bool:
    """Whether `quorate recover` or `restore` has made the directory, and no node has run on it."""
    if identity.foundation is not None:
        return last_index == identity.foundation.index
    return identity.boot == 1 and last_index > 0
