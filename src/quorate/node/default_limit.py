"""Proposes the `maxmemory` of a cluster for which `CONFIG SET` has chosen none.

The leader of a new cluster proposes the largest limit that is safe for the voter with the least
memory. That write is the first of the cluster: every other one needs a session, and the leader
opens its own before any other.
"""

from quorate.kv.formats.entries import ProposeMaxMemory, encode_request
from quorate.node.cluster.levels import was_written_to
from quorate.node.connections.connection import ReplySlot
from quorate.node.memory_plan import MemoryPlan
from quorate.node.monitoring.overview import Overview
from quorate.node.parsing.parser import Parser
from quorate.node.requests.pending import PendingRequests
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.raft.configuration import NodeId
from quorate.storage.identity import Identity
from quorate.wire.peer_hello import Hello


def _is_first_start_with_data(identity: Identity, last_index: int) -> bool:
    """Whether `quorate recover` or `restore` has made the directory, and no node has run on it."""
    if identity.foundation is not None:
        return last_index == identity.foundation.index
    return identity.boot == 1 and last_index > 0


class DefaultLimit(NodePart):
    """Decides once, when this node first leads, and repeats its write until that is answered."""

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
        """Records the memory of another node. A founder that starts late may lower the limit."""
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
            self._slot = self.parts.get(PendingRequests).add_first(command, now)

    def _decide(self, last_applied: int) -> None:
        if self._is_restored and last_applied < self._index_at_start:
            return  # its level and the size of its data are not known yet
        if self.parts.get(Parser).level < Since.FITTED_MEMORY:
            self._is_restored = False  # if it gets that level, it is an upgraded cluster
            return
        self._has_decided = True
        if self._chosen is not None:
            self._wanted = self._chosen
        elif not was_written_to(self._raft) or (self._is_restored and self._has_room()):
            self._wanted = self._computed = self._safe_limit

    def _has_room(self) -> bool:
        """Whether the data could still grow by a quarter below the limit."""
        return self.parts.get(Overview).figures.data_bytes * 5 // 4 <= self._safe_limit

    @property
    def _safe_limit(self) -> int:
        """The largest limit that is safe for every voter that has announced its memory."""
        known = (self._memories.get(voter.id) for voter in self._raft.configuration.voters)
        return MemoryPlan(
            min(filter(None, known), default=self._memories[self._raft.me])
        ).max_memory
