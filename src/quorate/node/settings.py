"""All settings of a node."""

import msgspec

from quorate.node.limits import NodeLimits
from quorate.protocol.sentinel import service_names
from quorate.raft.settings import Settings
from quorate.replica.settings import (
    LARGE_REPLICA_LIMITS,
    ReplicaLimits,
    SessionLimits,
    SnapshotSettings,
)
from quorate.wire.announcement import LEVELS, Levels


class NodeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one node.

    Attributes:
        raft: the consensus settings. `trailing_bytes` is derived from `snapshots`.
        sessions: limits of the session table; the same on all nodes of a cluster.
        snapshots: when and how fast this node takes snapshots.
        limits: the limits for this node's clients.
        replica: the limits on uncommitted writes, used if the node supports level 2.
        max_memory: the `maxmemory` that this node proposes as the leader; None to derive it from
            the voters' memory. See `node.features.maxmemory`.
        levels: the feature levels that this node supports; see `wire.announcement`.
        sentinel_name: an additional service name for Sentinel clients.
        is_named_redis: whether `HELLO` reports the server name as `redis`.
        is_cluster_enabled: whether the node serves Redis Cluster clients.
        admin_password: the initial password of the user `default`; see `features.logins`.
        resets_admin: whether that user is reset to this password and all permissions.
        compare_period_s: how often this node, as the leader, compares the replicas of a
            `Replicated` class; 0 for never. A key/value cluster uses `compare-period-s` instead.
        preference_wait_us: the initial wait for a preferred member; see
            `node.upkeep.preferred_leader`.
        keeps_level: whether this node prevents the automatic raise of the cluster's feature level.
        grace_period_us: how long this node has to run its release before that raise.
    """

    raft: Settings = Settings()
    sessions: SessionLimits = SessionLimits()
    snapshots: SnapshotSettings = SnapshotSettings()
    limits: NodeLimits = NodeLimits()
    replica: ReplicaLimits = LARGE_REPLICA_LIMITS
    max_memory: int | None = None
    levels: Levels = LEVELS
    sentinel_name: str | None = None
    is_named_redis: bool = False
    is_cluster_enabled: bool = False
    admin_password: bytes | None = None
    resets_admin: bool = False
    compare_period_s: int = 3600
    preference_wait_us: int = 30_000_000
    keeps_level: bool = False
    grace_period_us: int = 7 * 86_400_000_000

    def __repr__(self) -> str:
        return repr_without(self, "admin_password")

    @property
    def sentinel_names(self) -> list[bytes]:
        return service_names(self.sentinel_name)

    @property
    def stop_timeout_s(self) -> float:
        """The longest time that a graceful shutdown takes.

        Every command gets its full timeout, and leadership is handed over before and after that.
        """
        return (self.limits.command_timeout_us + 2 * self.raft.election_timeout_us) / 1e6


def repr_without(struct: msgspec.Struct, secret: str) -> str:
    """Returns a `repr` that omits a field, because error trackers record local variables."""
    fields = msgspec.structs.asdict(struct)
    shown = ", ".join(f"{name}={value!r}" for name, value in fields.items() if name != secret)
    return f"{type(struct).__name__}({shown})"
