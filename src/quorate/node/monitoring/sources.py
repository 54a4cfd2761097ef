"""Bundles the node state that `INFO` and the metrics read.

The counters belong to the node, and are not part of the replicated state.
"""

from collections.abc import Collection
from typing import NamedTuple

from quorate.kv.figures import Figures
from quorate.node.connections.connection import Connection
from quorate.node.connections.memory import ClientMemory
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import NodeView
from quorate.protocol.status import NodeInfo, NodeStatus, Statistics
from quorate.replica.snapshot_taker import SnapshotTaker


class BlockedCounts(NamedTuple):
    """Statistics on the clients that are waiting in a blocking command."""

    clients: int
    timed_clients: int
    """The number of blocked clients that have a timeout."""
    keys: int
    required_keys: int
    """The number of keys whose deletion unblocks a client."""


class TrackingCounts(NamedTuple):
    """Statistics on the clients that use `CLIENT TRACKING`."""

    clients: int
    keys: int
    items: int
    """The number of tracked (key, client) pairs."""
    table_bytes: int
    prefixes: int


class Sources(NamedTuple):
    """The parts of a node that have something to report; all are read-only."""

    view: NodeView
    figures: Figures
    info: NodeInfo
    level: int
    limits: NodeLimits
    statistics: Statistics
    meter: Meter
    connections: Collection[Connection]
    client_memory: ClientMemory
    tracking: TrackingCounts
    blocked: BlockedCounts
    taker: SnapshotTaker
    sessions: int
    """How many sessions the cluster has."""
    now: int
    started_at: int
    date_ms: int
    """The Unix time that `TIME` answers."""
    master_address: str | None
    """Where Sentinel clients are sent; None if nowhere."""
    is_cluster_enabled: bool

    @property
    def status(self) -> NodeStatus:
        return self.view.status

    @property
    def last_save_s(self) -> int:
        """The Unix time, in seconds, as of which everything is in a snapshot."""
        status = self.status
        age_ms = 0 if status.last_applied <= status.snapshot_index else status.snapshot_age_ms
        if age_ms is None:  # without a snapshot, Redis reports its start time
            return self.info.started_ms // 1000
        return (self.date_ms - age_ms) // 1000
