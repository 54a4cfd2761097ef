"""All settings of a node."""

import msgspec

from quorate.node.limits import NodeLimits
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
        raft: of consensus. `trailing_bytes` follows from `snapshots`.
        sessions: limits of the session table; the same on all servers of a cluster.
        snapshots: when and how fast this server takes snapshots.
        limits: for clients of this server.
        replica: what it keeps until that is committed, if it knows level 2.
        max_memory: the limit on the data that it proposes as the leader; None to derive one from
            the memory of the voters. See `node.default_limit`.
        levels: that this server knows; see `wire.announcement`.
        admin_password: the first password of the user `default`; see `node.auth.known_users`.
        resets_admin: whether that user gets this password and all permissions again.
    """

    raft: Settings = Settings()
    sessions: SessionLimits = SessionLimits()
    snapshots: SnapshotSettings = SnapshotSettings()
    limits: NodeLimits = NodeLimits()
    replica: ReplicaLimits = LARGE_REPLICA_LIMITS
    max_memory: int | None = None
    levels: Levels = LEVELS
    admin_password: bytes | None = None
    resets_admin: bool = False

    @property
    def stop_timeout_s(self) -> float:
        """How long a server takes to stop in order, at most.

        Every command gets its time, and leadership is handed over before and after that.
        """
        return (self.limits.command_timeout_us + 2 * self.raft.election_timeout_us) / 1e6
