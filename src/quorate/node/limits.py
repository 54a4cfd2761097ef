"""Limits of a node for its clients. Each refuses requests or slows clients down."""

import msgspec

from quorate.protocol.levels import Since
from quorate.protocol.number_fields import convert_numbers
from quorate.wire.resp_limits import LargeRequestLimits, RequestLimits


class NodeLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a node accepts from its clients and keeps for them.

    Attributes:
        max_key_bytes: length of a key (`--max-key-bytes`). Beyond it: `ERR key exceeds maximum
            allowed size`.
        max_large_value_bytes: length of a value in a command (`--max-value-bytes`, at most 64 MiB).
            Beyond it: `ERR string exceeds maximum allowed size`. `APPEND` can always grow a value
            to 64 MiB.
        max_reply_bytes: size of the values in the reply to a read, since a short `MGET` may request
            a large value many times. Beyond it: `ERR reply exceeds maximum allowed size`. `quorate
            serve` derives it from the memory, up to 512 MiB.
        max_arguments: arguments of one request. Beyond it: `ERR request exceeds maximum of ...
            arguments`.
        large_request: size of one request.
        transaction_bytes: memory of one transaction; the default allows about 800,000 short
            commands. A further command is refused, and so is `EXEC`. The arguments must also fit
            into one request, where a watched key takes 300 bytes.
        transaction_local_commands: commands about the connection or node in one transaction, such
            as `CLIENT` or `INFO`; `SELECT`, `PING` and `ECHO` do not count. A further one is
            refused, and so is `EXEC`. Once their replies reach `connection_output_bytes`, each
            further one fails alone.
        command_timeout_us: how long a command waits for its outcome (`--command-timeout-s`) before
            it is answered `UNKNOWN`, `NOTEXECUTED` or `UNAVAILABLE`. It does not run out while
            large values move between this node and others.
        max_connections: connected clients (`--max-connections`). A further one gets `ERR max number
            of clients reached`. If `ulimit -n` is too low, the node accepts fewer and logs that.
        connection_pending: unanswered commands of one connection. At the limit, the node stops
            reading from it.
        connection_pending_bytes: memory of the unanswered commands of one connection. At the limit,
            the node stops reading from it.
        connection_output_bytes: replies that one client has not read. At the limit, its further
            commands wait.
        connection_push_bytes: messages, invalidations and lines of `MONITOR` that one client has
            not read. Beyond it, the client is disconnected.
        node_push_bytes: like `connection_push_bytes`, for all connections together, where a shared
            message counts once. Beyond it, the clients that are furthest behind are disconnected.
            As much may wait to be distributed; beyond that, all subscribers are disconnected.
        node_pending_bytes: like `connection_pending_bytes`, for all connections together.
        node_output_bytes: like `connection_output_bytes`, for all connections together.
        node_incomplete_bytes: partly received requests of all connections. At the limit, the node
            reads only the most complete one until it is whole.
        unchecked_request_bytes: how much of one request the node reads even while
            `node_pending_bytes` is reached.
        stalled_client_us: while one of the three limits on a node's memory is reached, a client
            that holds some of it and makes no progress for this time is disconnected. The kernel
            buffers a few megabytes, so a client that reads less than about 2 MB/s may seem stalled.
        node_spool_bytes: size of the file for pipelines whose clients send without reading
            (`--max-spool-bytes`). Up to a quarter of `node_output_bytes` more is kept in memory.
        tracking_bytes: memory of the keys that `CLIENT TRACKING` remembers. Beyond it, the oldest
            ones are invalidated.
        own_window: writes of plain connections in flight; further ones wait. Writes that arrive
            together may exceed it.
        retry_delay_us: pause before a refused write is submitted again.
        session_keepalive_us: how often an idle node uses its own session, so that it does not
            expire.
        debug_sleep_us: longest `DEBUG SLEEP`; 0 refuses `DEBUG`. `--enable-debug-command` sets 60
            s.
        sheds_with_loading: whether a node that cannot serve answers `LOADING`
            (`--shed-with-loading`).
        fitted: limits that `quorate serve` derives from the node's memory. They replace these,
            except at earlier feature levels.
        transaction_commands: commands of one transaction; only at earlier feature levels.
        max_value_bytes: length of a command of an embedded node, and of a value at the first
            feature level (`--max-value-bytes`).
        request: size of one request at the first feature level.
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
    connection_push_bytes: int = 32 * 1024 * 1024
    node_push_bytes: int = 128 * 1024 * 1024
    node_pending_bytes: int = 64 * 1024 * 1024
    unchecked_request_bytes: int = 8 * 1024 * 1024
    node_output_bytes: int = 64 * 1024 * 1024
    node_incomplete_bytes: int = 64 * 1024 * 1024
    stalled_client_us: int = 2_000_000
    node_spool_bytes: int = 4 * 1024 * 1024 * 1024
    tracking_bytes: int = 256 * 1024 * 1024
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
