"""Limits of a node for its clients. Each refuses requests or slows clients down."""

import msgspec

from quorate.protocol.levels import Since
from quorate.raft.settings import convert_numbers
from quorate.wire.resp_limits import LargeRequestLimits, RequestLimits


class NodeLimits(msgspec.Struct, frozen=True, kw_only=True):
    """docs/reference/limits.md tells what clients see at each limit.

    Attributes:
        request: size of one request on the wire at level 1.
        large_request: the same from level 2 on.
        max_arguments: of one request from level 7 on, in place of that of `large_request`.
        max_key_bytes: of one key.
        max_value_bytes: of one value in one command at level 1.
        max_large_value_bytes: the same from level 2 on.
        max_reply_bytes: of the values in one reply, since a small MGET may request a large value
            many times.
        transaction_commands: of one transaction before level 7.
        transaction_bytes: memory of one transaction from level 7 on, while it is executed: the sum
            of `request_sizes.pending_bytes`.
        transaction_local_commands: how many commands of a transaction may concern the connection or
            the node.
        command_timeout_us: how long a command waits for its outcome once it has begun.
        max_connections: of clients.
        connection_pending: unanswered commands of one connection. At the limit no more is read from
            it.
        connection_pending_bytes: the same in memory that the commands take up; see
            `request_sizes.pending_bytes`.
        connection_output_bytes: replies that one connection has not read. At the limit none of its
            commands begins, and none of its reads is answered.
        node_pending_bytes: as `connection_pending_bytes`, for all connections together.
        unchecked_request_bytes: of a request of which more has arrived, the rest is read only while
            `node_pending_bytes` is not reached. At level 1 no request exceeds the default.
        node_output_bytes: as `connection_output_bytes`, for all connections together.
        node_incomplete_bytes: of requests that have not arrived completely, for all connections
            together. At the limit only one of them is read further.
        stalled_client_us: when one of the last three limits is reached, clients that take up a part
            of that memory and have made no progress for this time are evicted.
        node_spool_bytes: of the file for the input of clients that send without reading their
            replies. Up to a quarter of `node_output_bytes` more is kept in memory.
        own_window: unanswered writes of plain connections. Writes that arrive together may exceed
            it.
        retry_delay_us: pause before a refused operation is submitted again.
        session_keepalive_us: the longest time in which the node does not use its own session.
        debug_sleep_us: how long `DEBUG SLEEP` may block the node; 0 refuses `DEBUG`.
        sheds_with_loading: see `Shedding`.
        fitted: the limits that suit the node's memory; see `at_level`.
    """

    request: RequestLimits = RequestLimits()
    large_request: LargeRequestLimits = LargeRequestLimits()
    max_arguments: int = 2**21
    max_key_bytes: int = 64 * 1024
    max_value_bytes: int = 1024 * 1024
    max_large_value_bytes: int = 16 * 1024 * 1024
    max_reply_bytes: int = 32 * 1024 * 1024
    transaction_commands: int = 10_000
    transaction_bytes: int = 512 * 1024 * 1024
    transaction_local_commands: int = 100
    command_timeout_us: int = 3_000_000
    max_connections: int = 10_000
    connection_pending: int = 1024
    connection_pending_bytes: int = 4 * 1024 * 1024
    connection_output_bytes: int = 1024 * 1024
    node_pending_bytes: int = 64 * 1024 * 1024
    unchecked_request_bytes: int = 8 * 1024 * 1024
    node_output_bytes: int = 64 * 1024 * 1024
    node_incomplete_bytes: int = 64 * 1024 * 1024
    stalled_client_us: int = 2_000_000
    node_spool_bytes: int = 4 * 1024 * 1024 * 1024
    own_window: int = 32_768
    retry_delay_us: int = 20_000
    session_keepalive_us: int = 300_000_000
    debug_sleep_us: int = 0
    sheds_with_loading: bool = False
    fitted: "NodeLimits | None" = None

    def __post_init__(self) -> None:
        convert_numbers(self)

    def at_level(self, level: int) -> "NodeLimits":
        """Returns the limits in force. An upgrade alone must not refuse what worked before it."""
        if self.fitted is None or level < Since.FITTED_MEMORY:
            return self
        # The limit on open files is applied later than that on memory.
        connections = min(self.max_connections, self.fitted.max_connections)
        return msgspec.structs.replace(self.fitted, max_connections=connections)
