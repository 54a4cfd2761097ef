"""Proposes the `maxmemory` of a cluster for which `CONFIG SET` has chosen none.

The leader of a new cluster proposes the largest limit that is safe for the voter with the least
memory. That write is the first of the cluster: every other one needs a session, and the leader
opens its own before any other.
"""

from collections.abc import Callable

from quorate.kv.figures import Figures
from quorate.kv.formats.entries import ProposeMaxMemory, encode_request
from quorate.node.cluster.levels import was_written_to
from quorate.node.connections.connection import ReplySlot
from quorate.node.gateway import Gateway
from quorate.node.memory_plan import MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.protocol.levels import Since
from quorate.raft.configuration import NodeId
from quorate.raft.server_state import ServerState
from quorate.storage.identity import Identity


def _is_first_start_with_data(identity: Identity, last_index: int) -> bool:
    """Whether `quorate recover` or `restore` has made the directory, and no node has run on it."""
    if identity.foundation is not None:
        return last_index == identity.foundation.index
    return identity.boot == 1 and last_index > 0


class DefaultLimit:
    """Decides once, when this node first leads, and repeats its write until that is answered.

    Args:
        raft: this node's Raft state.
        gateway: submits the write.
        identity: the identity stored in the node's data directory.
        settings: this node's settings.
        memory_bytes: the memory that the process may use; 0 if that is not known.
        measure: returns the statistics of the data.
        has_keys: whether the node replicates the key/value table. No other machine has a limit.

    Attributes:
        is_settled: whether `advance` has nothing to do; read-only.
    """

    def __init__(
        self,
        raft: ServerState,
        gateway: Gateway,
        identity: Identity,
        settings: NodeSettings,
        *,
        memory_bytes: int,
        measure: Callable[[], Figures],
        has_keys: bool = True,
    ) -> None:
        self._raft = raft
        self._gateway = gateway
        self._chosen = settings.max_memory
        self._retry_us = settings.limits.command_timeout_us
        self._measure = measure
        self._memories = {raft.me: memory_bytes}
        self._founders = {member.id for member in identity.members}
        self._index_at_start = raft.last_index
        self._is_restored = _is_first_start_with_data(identity, raft.last_index)
        self._has_decided = not has_keys or (not memory_bytes and self._chosen is None)
        self._computed = 0  # the limit that this node has derived from the voters, if it has
        self._wanted: int | None = None
        self._slot: ReplySlot | None = None
        self._next_at = 0
        self.is_settled = self._has_decided

    def announced(self, node: NodeId, memory_bytes: int) -> None:
        """Records the memory of another node. A founder that starts late may lower the limit."""
        is_late = node in self._founders and node not in self._memories
        if self._raft.configuration.member(node) is not None:
            self._memories[node] = memory_bytes
        if is_late and self._safe_limit < self._computed and self._has_room():
            self._wanted = self._computed = self._safe_limit
            self._slot, self._next_at, self.is_settled = None, 0, False

    def advance(self, now: int, *, last_applied: int) -> None:
        """Decides on the limit, and has the gateway submit it."""
        if not self._has_decided:
            if not self._raft.is_leader:
                return
            self._decide(last_applied)
        slot = self._slot
        if slot is not None and slot.reply is not None:
            self._slot = None
            if not slot.reply.startswith(b"-"):
                self._wanted = None
        if self._wanted is None:
            self.is_settled = self._has_decided
        elif self._slot is None and now >= self._next_at:
            self._next_at = now + self._retry_us
            command = encode_request(ProposeMaxMemory(self._wanted, self._chosen is None))
            self._slot = self._gateway.write_first(command, now)

    def _decide(self, last_applied: int) -> None:
        if self._is_restored and last_applied < self._index_at_start:
            return  # its level and the size of its data are not known yet
        if self._gateway.level < Since.FITTED_MEMORY:
            self._is_restored = False  # if it gets that level, it is an upgraded cluster
            return
        self._has_decided = True
        if self._chosen is not None:
            self._wanted = self._chosen
        elif not was_written_to(self._raft) or (self._is_restored and self._has_room()):
            self._wanted = self._computed = self._safe_limit

    def _has_room(self) -> bool:
        """Whether the data could still grow by a quarter below the limit."""
        return self._measure().data_bytes * 5 // 4 <= self._safe_limit

    @property
    def _safe_limit(self) -> int:
        """The largest limit that is safe for every voter that has announced its memory."""
        known = (self._memories.get(voter.id) for voter in self._raft.configuration.voters)
        return MemoryPlan(
            min(filter(None, known), default=self._memories[self._raft.me])
        ).max_memory
