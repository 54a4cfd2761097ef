"""A class and settings for the tests of embedded nodes."""

# ruff: noqa: RUF012 - each instance gets a copy of a default
from quorate import Replicated, command, query
from quorate.node.settings import NodeSettings
from quorate.raft import Settings
from quorate.replica.settings import NEVER, SnapshotSettings

QUICK = NodeSettings(
    raft=Settings(heartbeat_interval_us=10_000, election_timeout_us=50_000),
    snapshots=SnapshotSettings(max_raft_state=2**20),
)
"""Early elections and small segments, for tests that do not mind a change of leaders."""
ON_REQUEST = NodeSettings(raft=QUICK.raft, snapshots=SnapshotSettings(max_raft_state=NEVER))
"""No snapshots while the node runs, so that a copy of its directory replays the whole log."""

HOOKS = []
"""What `Shelf.run_hooks` calls."""


class Shelf(Replicated):
    items: list[str] = []

    @command
    def put(self, item: str) -> int:
        self.items.append(item)
        return len(self.items)

    @command
    def take(self) -> str:
        return self.items.pop()

    @command
    def run_hooks(self) -> None:
        for hook in HOOKS:
            hook()

    @query
    def count(self) -> int:
        return len(self.items)

    @query
    def has(self, item: str) -> bool:
        return item in self.items
