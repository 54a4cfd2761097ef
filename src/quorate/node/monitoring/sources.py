"""What `INFO` and the metrics are read from."""

from typing import NamedTuple

from quorate.kv.figures import Figures
from quorate.node.connections.memory import ClientMemory
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import NodeView
from quorate.node.tracking.trackers import Trackers
from quorate.protocol.status import NodeInfo, NodeStatus, Statistics
from quorate.replica.snapshot_taker import SnapshotTaker


class BlockedCounts(NamedTuple):
    """The clients of a node that wait for an element.

    Attributes:
        timed_clients: those with a timeout.
        keys: the keys that they wait for.
        required_keys: those keys whose removal ends a wait.
    """

    clients: int
    timed_clients: int
    keys: int
    required_keys: int


class Sources(NamedTuple):
    """The parts of a node that have something to report; all are read-only.

    Attributes:
        sessions: how many sessions the cluster has.
        now: the monotonic time in microseconds.
        started_at: the monotonic time of the node's start.
        date_ms: the Unix time that `TIME` answers.
        master_address: where Sentinel clients are sent; None if nowhere.
    """

    view: NodeView
    figures: Figures
    info: NodeInfo
    limits: NodeLimits
    statistics: Statistics
    meter: Meter
    client_memory: ClientMemory
    trackers: Trackers
    blocked: BlockedCounts
    taker: SnapshotTaker
    sessions: int
    now: int
    started_at: int
    date_ms: int
    master_address: str | None

    @property
    def status(self) -> NodeStatus:
        return self.view.status

    @property
    def last_save_s(self) -> int:
        """The Unix time, in seconds, as of which everything is in a snapshot."""
        status = self.status
        age_ms = 0 if status.last_applied <= status.snapshot_index else status.snapshot_age_ms
        if age_ms is None:  # there is none: Redis then shows the time of its start
            return self.info.started_ms // 1000
        return (self.date_ms - age_ms) // 1000
