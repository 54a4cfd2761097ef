"""How a node divides its memory among data, log and buffers (docs/operate/deploy/sizing.md).

Each use gets a share of the memory that remains after the empty process, capped at its usual limit.
The shares add up to far less than the total, because most bytes exist in several copies: data while
a snapshot or a script runs, a request on its way to the log, and a reply while it is encoded.
"""

from collections.abc import Container

from msgspec.structs import replace

from quorate.kv.data.reserve import MAX_JOURNAL_BYTES
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.protocol.levels import Since
from quorate.wire.resp_limits import MIB

LEAST_MEMORY_BYTES = 96 * MIB
"""A node with less memory gets the same limits as one with this much."""
_EMPTY_NODE_BYTES = 48 * MIB
_AMPLE_BYTES = 1024 * MIB
"""The memory that the log and buffers use when all of them have their usual limits."""
_LARGEST_REPLY_BYTES = 512 * MIB
_BUSY_CLIENTS = 256
"""How many clients are assumed to have one short request beyond the node's limit at once."""
_CONNECTION_BYTES = 10_000
_ARGUMENT_BYTES = 112
"""The memory of one short request argument, counting both of its copies."""


class MemoryPlan:
    """Derives a node's limits from the memory that its process may use."""

    def __init__(self, memory_bytes: int) -> None:
        self._shared = max(LEAST_MEMORY_BYTES, memory_bytes) - _EMPTY_NODE_BYTES

    @property
    def max_memory(self) -> int:
        """The largest `maxmemory` that is safe for the node at the latest level, in whole MiB.

        A large node needs 7/4 of the limit: 11/8 for the data with its margin and reserve, 1/8 for
        memory that the data's count misses, and 1/4 for a script's own memory. The script's journal
        comes on top. The old values that a snapshot keeps use the same room as a script, and
        `replica.pressure` bounds them.
        """
        rest = self._shared - _AMPLE_BYTES - self.extra_log_bytes - MAX_JOURNAL_BYTES
        return max(self._max_memory_for_two_copies, rest * 4 // 7 // MIB * MIB)

    def max_memory_at(self, level: int) -> int:
        """Returns `max_memory` for a cluster at this level."""
        return self.max_memory if level >= Since.LARGE_NODES else self._max_memory_for_two_copies

    @property
    def _max_memory_for_two_copies(self) -> int:
        """The limit that leaves room for two copies of the data, including its reserve.

        The second copy is a script's journal.
        """
        return max(self._shared // 5, (self._shared - _AMPLE_BYTES) * 2 // 5) // MIB * MIB

    @property
    def log_bytes(self) -> int:
        """The log size that triggers a small snapshot. As much may be held for an archive."""
        return self._shared // 24

    @property
    def extra_log_bytes(self) -> int:
        """The additional memory for the log after a large snapshot."""
        return self._shared // 16

    @property
    def value_bytes(self) -> int:
        """The longest argument of a request. A busy leader holds up to 15 copies of such values."""
        return self._shared // 28

    @property
    def peer_bytes(self) -> int:
        """How many bytes may be buffered for the socket to one peer."""
        return self._shared // 8

    def fit(self, settings: NodeSettings, given: Container[str] = ()) -> NodeSettings:
        """Returns the settings with adjusted buffers and limits for clients.

        Args:
            settings: the settings for a node with plenty of memory.
            given: the options that the operator has set; they stay as they are.
        """
        raft, replica, snapshots = settings.raft, settings.replica, settings.snapshots
        buffer = self._shared // 32
        uncommitted = self.value_bytes * 5 // 2  # each of three nodes may propose the longest value
        sending_unit = min(snapshots.sending_unit_bytes, self.log_bytes)
        longest_logs = self._shared // 8 // max(1, sending_unit, snapshots.max_raft_state)
        if "max_raft_state" not in given and snapshots.max_raft_state > 0:
            snapshots = replace(
                snapshots,
                large_snapshot_bytes=snapshots.max_raft_state,
                max_extra_bytes=self.extra_log_bytes,
            )
        return replace(
            settings,
            limits=self._fit_limits(settings.limits, buffer, given),
            raft=replace(
                raft,
                max_append_bytes=min(raft.max_append_bytes, buffer // raft.max_appends_in_flight),
                max_write_bytes=min(raft.max_write_bytes, buffer),
                max_unapplied_bytes=min(raft.max_unapplied_bytes, 2 * buffer),
            ),
            replica=replace(
                replica,
                max_uncommitted_bytes=min(replica.max_uncommitted_bytes, uncommitted),
                max_forwarded_bytes=min(replica.max_forwarded_bytes, buffer),
            ),
            snapshots=replace(
                snapshots,
                sending_factor=min(snapshots.sending_factor, max(2, longest_logs)),
                sending_unit_bytes=sending_unit,
                max_growth_bytes=self.log_bytes,
            ),
        )

    def _fit_limits(self, limits: NodeLimits, buffer: int, given: Container[str]) -> NodeLimits:
        """Lowers the limits that never reject a request and, since level 7, all the others."""
        unchecked = self._shared // 3 // _BUSY_CLIENTS
        limits = replace(
            limits,
            connection_pending_bytes=min(limits.connection_pending_bytes, buffer // 2),
            node_pending_bytes=min(limits.node_pending_bytes, buffer),
            unchecked_request_bytes=min(limits.unchecked_request_bytes, unchecked),
        )
        value_bytes, connections = limits.max_large_value_bytes, limits.max_connections
        if "max_value_bytes" not in given:
            value_bytes = min(value_bytes, self.value_bytes)
        if "max_connections" not in given:
            connections = min(connections, self._shared // 8 // _CONNECTION_BYTES)
        large = limits.large_request
        request_bytes = min(large.max_request_bytes, max(self.value_bytes, value_bytes) + MIB)
        fitted = replace(
            limits,
            large_request=replace(large, max_request_bytes=request_bytes),
            max_arguments=min(limits.max_arguments, self._shared // 8 // _ARGUMENT_BYTES),
            max_large_value_bytes=value_bytes,
            max_reply_bytes=min(_LARGEST_REPLY_BYTES, self._shared // 5),
            transaction_bytes=min(limits.transaction_bytes, self._shared // 4),
            max_connections=connections,
            node_output_bytes=min(limits.node_output_bytes, buffer),
            node_incomplete_bytes=min(limits.node_incomplete_bytes, buffer),
            node_push_bytes=min(limits.node_push_bytes, self._shared // 12),
            kept_message_bytes=min(limits.kept_message_bytes, buffer),
            tracking_bytes=min(limits.tracking_bytes, self._shared // 16),
        )
        return replace(limits, fitted=fitted)
