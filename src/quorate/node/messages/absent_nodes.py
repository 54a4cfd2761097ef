"""The leader drops the rows of nodes that are silent or have left the cluster.

Their subscribers would else be counted for ever. A node that is merely slow applies that entry
sooner or later, and then closes its subscribers.
"""

from functools import partial
from typing import Final

from quorate.kv.data.events.records import SubscribersCounted
from quorate.kv.formats.entries import encode_request
from quorate.kv.formats.subscriptions import DropSubscribers
from quorate.node.requests.node_writes import NodeWrites
from quorate.protocol.replies import Reply
from quorate.raft.configuration import NodeId
from quorate.raft.server_state import ServerState

SILENT_ELECTION_TIMEOUTS: Final = 2
_CHECK_PERIOD_US: Final = 100_000


class AbsentNodes:
    """Watches the other nodes that have rows. It needs no deadline: a leader has heartbeats.

    Attributes:
        since: `NodeRows.since` of those nodes, by id; read-only.
    """

    def __init__(self, raft: ServerState, writes: NodeWrites, election_timeout_us: int) -> None:
        self.since: dict[int, int] = {}
        self._raft = raft
        self._writes = writes
        self._silent_us = SILENT_ELECTION_TIMEOUTS * election_timeout_us
        self._proposed: set[int] = set()
        self._check_at = 0

    def counted(self, event: SubscribersCounted) -> None:
        """Notes a change of another node's rows."""
        if event.since:
            self.since[event.node] = event.since
        else:
            self.since.pop(event.node, None)

    def clear(self) -> None:
        self.since.clear()

    def advance(self, now: int) -> None:
        raft = self._raft
        if now < self._check_at or not raft.is_leader or raft.handles_large_entry:
            return
        self._check_at = now + _CHECK_PERIOD_US
        followers = raft.followers
        for node, since in self.since.items():
            follower = followers.get(NodeId(node))
            is_absent = follower is None or follower.silent_us >= self._silent_us
            if is_absent and node not in self._proposed:
                self._proposed.add(node)
                write = encode_request(DropSubscribers(node, since))
                self._writes.add(write, partial(self._answered, node), now)

    def _answered(self, node: int, _reply: Reply, _now: int) -> None:
        self._proposed.remove(node)
