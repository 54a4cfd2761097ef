"""The limits and settings of a replica."""

import msgspec

from quorate.protocol.number_fields import convert_numbers
from quorate.raft.configuration import NodeId

NEVER = -1
"""The `max_raft_state` value for taking snapshots only on request."""

_USUAL_RAFT_STATE = 64 * 1024 * 1024

_STAGGERED_NODES = 5
"""How many nodes with consecutive ids get different snapshot thresholds."""


class SessionLimits(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The limits of the session table.

    They are replicated state: every node in a cluster starts with the same limits, and later gets
    them from snapshots.

    Attributes:
        window: how far a client's sequence numbers may run ahead of `acked`. Writes beyond that get
            `WINDOW`.
        reply_bytes: total size of a client session's stored replies; the last reply may exceed it.
            At the limit, new writes get `WINDOW`.
        ordered_window: like `window`, for a node session, which serves thousands of connections.
        ordered_reply_bytes: like `reply_bytes`, for a node session. It is capped at a quarter of
            the memory for all clients' replies.
        client_sessions: number of client sessions. At the limit, a new session evicts the one that
            has been idle longest.
        protected_ms: a session that was active within this time is not evicted for a new one. A
            session without any writes is protected for 2 s. If all sessions are protected, the new
            one gets `TOOMANYSESSIONS`.
        ttl_ms: a session that is idle for longer expires, and its writes get `SESSIONEXPIRED`.
    """

    window: int = 1024
    ordered_window: int = 65_536
    reply_bytes: int = 1024 * 1024
    ordered_reply_bytes: int = 16 * 1024 * 1024
    client_sessions: int = 10_000
    protected_ms: int = 60_000
    ttl_ms: int = 30 * 60_000

    def __post_init__(self) -> None:
        convert_numbers(self)


class ReplicaLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Per-node limits. They reject or delay only operations that are not yet proposed.

    Attributes:
        max_batch_bytes: size of the commands in one entry. A larger command gets its own entry.
        max_uncommitted_bytes: size of the entries that a leader has proposed and not yet committed.
            Further writes wait until they time out. `NodeSettings` uses 256 MiB.
        max_forwarded_bytes: size of the unanswered writes that a follower has forwarded to the
            leader. Further writes wait.
        max_lag_us: how far a node may lag behind what a majority has applied. A server that lags
            more sheds its clients and transfers leadership.
    """

    max_batch_bytes: int = 1024 * 1024
    max_uncommitted_bytes: int = 64 * 1024 * 1024
    max_forwarded_bytes: int = 8 * 1024 * 1024
    max_lag_us: int = 10_000_000


LARGE_REPLICA_LIMITS = ReplicaLimits(max_uncommitted_bytes=256 * 1024 * 1024)
"""The limits for nodes that support level 2, where several may each forward a large value."""


class SnapshotSettings(msgspec.Struct, frozen=True, kw_only=True):
    """When and how fast a node takes snapshots. The settings may differ between nodes.

    Attributes:
        max_raft_state: log size that triggers a snapshot; -1 (`NEVER`) for no limit. Each node uses
            80 to 100% of it, so that nodes take their snapshots at different times.
        max_work_steps: counted work that also triggers a snapshot, since a restart would have to
            repeat that work. The default is about 30 s.
        part_bytes: how much of a snapshot is written at a time. A part may exceed it by one
            section, and is eight times as large if the snapshot is late or must hurry.
        pause_us: pause between two parts, which gives clients priority.
        retry_us: delay before the next attempt if a snapshot ran out of disk space, or if the
            replacement for a damaged snapshot was damaged too.
        sending_factor: the multiple of `max_raft_state` that the log may reach while a follower
            catches up, because a new snapshot could leave the follower behind again. With 1,
            snapshots do not wait for followers. Any growth by `large_snapshot_bytes` comes on top.
        sending_unit_bytes: a lower `max_raft_state` lets the log grow for a follower by as much as
            this value would, because a low bound does not make the follower any faster.
        max_growth_bytes: how much log may be applied during a snapshot, in addition to half the
            snapshot's size so far. Beyond that, writes wait for the snapshot. A node derives the
            value from its memory.
        large_snapshot_bytes: a snapshot larger than this raises `max_raft_state` in proportion. A
            server, or a node for a `Replicated` class, uses the default of `max_raft_state`, unless
            that setting is changed.
        max_extra_bytes: how much memory `large_snapshot_bytes` may add to the log. If this is set,
            the time that a replay would take limits the log too. A server derives the value from
            its memory.
    """

    max_raft_state: int = _USUAL_RAFT_STATE
    max_work_steps: int = 300_000_000
    part_bytes: int = 128 * 1024
    pause_us: int = 4_000
    retry_us: int = 10_000_000
    sending_factor: int = 8
    sending_unit_bytes: int = _USUAL_RAFT_STATE
    max_growth_bytes: int | None = None
    large_snapshot_bytes: int | None = None
    max_extra_bytes: int | None = None

    @property
    def trailing_bytes(self) -> int:
        """How much of the log is kept after a snapshot, for followers that are a little behind."""
        return max(0, self.max_raft_state // 4)

    @property
    def catch_up_bytes(self) -> int:
        """How far the log may exceed its bound while a follower catches up."""
        return (self.sending_factor - 1) * max(self.max_raft_state, self.sending_unit_bytes)

    def of_node(self, node: NodeId) -> SnapshotSettings:
        """Returns these settings for one of several nodes that share them.

        The logs of all nodes grow at the same rate, so with the same bound all nodes would take
        snapshots at the same time. Each node lowers the bound by a share that depends on its id.
        """
        if self.max_raft_state == NEVER:
            return self
        share = self.max_raft_state * ((node - 1) % _STAGGERED_NODES) // (4 * _STAGGERED_NODES)
        return msgspec.structs.replace(self, max_raft_state=self.max_raft_state - share)

    def __post_init__(self) -> None:
        convert_numbers(self)
        if self.max_raft_state < NEVER:
            raise ValueError(
                f"max_raft_state must be -1 (never) or a number of bytes; got {self.max_raft_state}"
            )
        if self.part_bytes < 1 or self.pause_us < 0 or self.retry_us < 0:
            raise ValueError(
                "part_bytes must be at least 1, pause_us and retry_us not negative; "
                f"got {self.part_bytes}, {self.pause_us} and {self.retry_us}"
            )
        if (large := self.large_snapshot_bytes) is not None and large < 1:
            raise ValueError(f"large_snapshot_bytes must be at least 1, or None; got {large}")
        if self.sending_factor < 1:
            raise ValueError(f"sending_factor must be at least 1; got {self.sending_factor}")
