"""The invariant of a founding: one identity has one history, and a second history needs lost disks.

A cluster may be founded a second time only if disks were lost: with `--rejoin` on all servers, at
least half of them. Even then the two histories never mix.
"""

from collections.abc import Sequence

from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.server_state import ServerState
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.machines.server import SimulatedServer


class OneHistory:
    """Checks the founders of one cluster, across restarts and lost disks."""

    def __init__(self, servers: Sequence[SimulatedServer]) -> None:
        self._servers = servers
        self._lost: set[NodeId] = set()
        self._identities: dict[str, str] = {}  # of each directory that has had an entry on disk
        self._leaders: dict[tuple[str, int], str] = {}
        self._entries: dict[tuple[str, int, int], Entry] = {}
        self._committed: dict[str, dict[int, Entry]] = {}

    @property
    def count(self) -> int:
        """How many foundings have committed an entry."""
        return len(self._committed)

    def disk_lost(self, node: NodeId) -> None:
        self._lost.add(node)

    def has_lost_disk(self, node: NodeId) -> bool:
        return node in self._lost

    def check(self, server: SimulatedServer) -> None:
        """Raises `InvariantError` if a server's state contradicts what was seen before."""
        node = server.node
        if node is None or not node.founding.has_data:
            return
        raft, identity, data_id = node.raft, node.founding.origin.identity, server.disk.data_id
        if not identity:
            raise InvariantError(f"one history: node {server.id} has entries, but no identity")
        if raft.durable_index and self._identities.setdefault(data_id, identity) != identity:
            raise InvariantError(f"one history: the data of node {server.id} have a new identity")
        if raft.is_leader:
            leader = self._leaders.setdefault((identity, raft.current_term), data_id)
            if leader != data_id:
                raise InvariantError(
                    f"one history: {leader} and {data_id} both lead term {raft.current_term}"
                )
        self._check_log(raft, identity)

    def _check_log(self, raft: ServerState, identity: str) -> None:
        for index in range(raft.log_start.index + 1, raft.last_index + 1):
            entry = raft.entry_at(index)
            key = (identity, index, entry.term)
            if key not in self._entries and not raft.is_leader:
                self._check_has_leader(raft.me, identity, entry)
            is_spliced = self._entries.setdefault(key, entry) != entry
            if index <= raft.commit_index:
                self._check_is_allowed(identity)
                is_spliced |= self._committed[identity].setdefault(index, entry) != entry
            if is_spliced:
                raise InvariantError(f"one history: node {raft.me} has another entry {index}")

    def _check_has_leader(self, node: NodeId, identity: str, entry: Entry) -> None:
        if (identity, entry.term) not in self._leaders:
            raise InvariantError(
                f"one history: node {node} has entry {entry.index} of term {entry.term}, but its "
                "founding had no leader in that term"
            )

    def _check_is_allowed(self, identity: str) -> None:
        self._committed.setdefault(identity, {})
        all_rejoin = all(server.patience_us is None for server in self._servers)
        tolerated = (len(self._servers) - 1) // 2 if all_rejoin else 0
        if self.count > 1 and len(self._lost) <= tolerated:
            raise InvariantError(
                f"one history: a second cluster has begun, with {len(self._lost)} of "
                f"{len(self._servers)} disks lost"
            )
