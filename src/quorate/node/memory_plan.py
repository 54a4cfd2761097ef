"""How a node divides its memory among data, log and buffers. `docs/sizing.md` has the table.

Each part gets a share of what the empty process leaves, and no more than its usual limit. The
shares add up to far less than the whole, because most bytes are there more than once: data while a
snapshot is taken or installed, a request on its way to the log, a reply while it is encoded.
"""

from msgspec.structs import replace

from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.wire.resp_limits import MIB

LEAST_MEMORY_BYTES = 96 * MIB
"""A node with less has the limits of one with this much."""
_EMPTY_NODE_BYTES = 48 * MIB
_AMPLE_BYTES = 1024 * MIB
"""What log and buffers take when all of them have their usual limits."""
_LARGEST_REPLY_BYTES = 512 * MIB
_BUSY_CLIENTS = 256
"""Each client may have one short request beyond the limit on all requests: so many at a time."""
_CONNECTION_BYTES = 10_000
_ARGUMENT_BYTES = 112
"""What a short argument of a request takes in its two copies."""


class MemoryPlan:
    """The shares of a node.

    Args:
        memory_bytes: what its process may use.
    """

    def __init__(self, memory_bytes: int) -> None:
        self._shared = max(LEAST_MEMORY_BYTES, memory_bytes) - _EMPTY_NODE_BYTES

    @property
    def max_memory(self) -> int:
        """The limit on the data that the node survives, in whole MiB."""
        return max(self._shared // 5, (self._shared - _AMPLE_BYTES) * 2 // 5) // MIB * MIB

    @property
    def log_bytes(self) -> int:
        """The size of the log at which to take a snapshot; as much may be held for an archive."""
        return self._shared // 24

    @property
    def value_bytes(self) -> int:
        """The longest argument of a request. A busy leader holds up to 15 copies of such values."""
        return self._shared // 28

    @property
    def connections(self) -> int:
        return self._shared // 8 // _CONNECTION_BYTES

    @property
    def peer_bytes(self) -> int:
        """What may wait to be sent to one other node."""
        return self._shared // 8

    def fit(self, settings: NodeSettings) -> NodeSettings:
        """Returns the settings with those limits adjusted for which `serve` has no option."""
        raft, replica, snapshots = settings.raft, settings.replica, settings.snapshots
        buffer = self._shared // 32
        uncommitted = self.value_bytes * 5 // 2  # each of three nodes may propose the longest value
        longest_logs = self._shared // 8 // max(1, snapshots.max_raft_state)
        return replace(
            settings,
            limits=self._fit_limits(settings.limits, buffer),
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
                max_growth_bytes=self.log_bytes,
            ),
        )

    def _fit_limits(self, limits: NodeLimits, buffer: int) -> NodeLimits:
        large = limits.large_request
        arguments = self._shared // 8 // _ARGUMENT_BYTES
        unchecked = self._shared // 3 // _BUSY_CLIENTS
        request_bytes = max(self.value_bytes, limits.max_large_value_bytes) + MIB
        return replace(
            limits,
            large_request=replace(
                large,
                max_request_bytes=min(large.max_request_bytes, request_bytes),
                max_arguments=min(large.max_arguments, arguments),
            ),
            max_arguments=min(limits.max_arguments, arguments),
            transaction_bytes=min(limits.transaction_bytes, self._shared // 4),
            max_reply_bytes=min(_LARGEST_REPLY_BYTES, self._shared // 5),
            connection_pending_bytes=min(limits.connection_pending_bytes, buffer // 2),
            node_pending_bytes=min(limits.node_pending_bytes, buffer),
            unchecked_request_bytes=min(limits.unchecked_request_bytes, unchecked),
            node_output_bytes=min(limits.node_output_bytes, buffer),
            node_incomplete_bytes=min(limits.node_incomplete_bytes, buffer),
        )
