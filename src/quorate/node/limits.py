"""The limits that a node imposes on clients. Each one rejects requests or slows clients down."""

import msgspec

from quorate.kv.data.events.subscribers import KEPT_MESSAGE_BYTES
from quorate.protocol.levels import Since
from quorate.protocol.number_fields import convert_numbers
from quorate.wire.resp_limits import MIB, LargeRequestLimits, RequestLimits


class NodeLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits on what a node accepts from its clients and buffers for them.

    Attributes:
        max_key_bytes: length of a key (`--max-key-bytes`). A longer key gets `ERR key exceeds
            maximum allowed size`.
        max_large_value_bytes: length of a value in a command (`--max-value-bytes`, at most 64 MiB).
            A longer value gets `ERR string exceeds maximum allowed size`. `APPEND` can always grow
            a value to 64 MiB.
        max_reply_bytes: size of the values in the reply to a read, since a short `MGET` may request
            a large value many times. A larger read gets `ERR reply exceeds maximum allowed size`.
            `quorate serve` derives the limit from the node's memory, up to 512 MiB.
        max_arguments: number of arguments in one request. A request with more gets `ERR request
            exceeds maximum of ... arguments`.
        large_request: size of one request.
        transaction_bytes: memory of one transaction; the default allows about 800,000 short
            commands. A command over the limit is rejected, and so is `EXEC`. The arguments must
            also fit into one request, where a watched key counts as 300 bytes.
        transaction_local_commands: number of commands about the connection or node in one
            transaction, such as `CLIENT` or `INFO`; `SELECT`, `PING` and `ECHO` do not count. A
            command over the limit is rejected, and so is `EXEC`. Once these commands' replies reach
            `connection_output_bytes`, each remaining one fails without failing the transaction.
        command_timeout_us: how long a command waits for its outcome (`--command-timeout-s`) before
            it gets `UNKNOWN`, `NOTEXECUTED` or `UNAVAILABLE`. The timeout does not expire while
            large values are being transferred between this node and others.
        max_connections: number of connected clients (`--max-connections`). Additional clients get
            `ERR max number of clients reached`. If `ulimit -n` is too low, the node accepts fewer
            and says so in its log.
        connection_pending: number of unanswered commands on one connection. At the limit, the node
            stops reading from the connection.
        connection_pending_bytes: memory of the unanswered commands on one connection. At the limit,
            the node stops reading from the connection.
        connection_output_bytes: size of the replies that one client has not read. At the limit, the
            client's next commands wait.
        connection_push_bytes: size of the messages, invalidations and `MONITOR` lines that one
            client has not read. A client over the limit is disconnected.
        node_push_bytes: like `connection_push_bytes`, for all connections together; a shared
            message counts once. Over the limit, the clients that are furthest behind are
            disconnected. The same limit applies separately to messages that are waiting to be
            distributed; if they exceed it, all subscribers are disconnected.
        kept_message_bytes: size of the latest messages that the node keeps, so that subscribers can
            resume on it. Each message counts 200 bytes more than its channel and payload.
        node_pending_bytes: like `connection_pending_bytes`, for all connections together.
        node_output_bytes: like `connection_output_bytes`, for all connections together.
        node_incomplete_bytes: size of the partly received requests on all connections. At the
            limit, the node continues reading only the largest of them, until it is complete.
        unchecked_request_bytes: how much of one request the node reads even while
            `node_pending_bytes` is reached.
        stalled_client_us: while one of the three limits on a node's memory is reached, a client
            that holds some of that memory and makes no progress for this long is disconnected. The
            kernel buffers a few megabytes, so a client that reads less than about 2 MB/s may seem
            stalled.
        node_spool_bytes: size of the file that buffers the pipelines of clients that send without
            reading (`--max-spool-bytes`). In addition, up to a quarter of `node_output_bytes` is
            buffered in memory.
        tracking_bytes: memory of the keys that `CLIENT TRACKING` remembers. Over the limit, the
            oldest keys are invalidated.
        own_window: number of writes in flight from plain connections; additional writes wait.
            Writes that arrive together may exceed the limit.
        retry_delay_us: delay before the node retries a rejected write.
        session_keepalive_us: how often an idle node uses its own session, to keep the session from
            expiring.
        debug_sleep_us: longest `DEBUG SLEEP`; 0 disables `DEBUG`. `--enable-debug-command` sets it
            to 60 s.
        sheds_with_loading: whether a node that cannot serve replies `LOADING`
            (`--shed-with-loading`).
        fitted: the limits that `quorate serve` derives from the node's memory. They replace the
            other limits here, except at earlier feature levels.
        transaction_commands: number of commands in one transaction; only at earlier feature levels.
        max_value_bytes: length of an embedded node's command, and of a value at the first feature
            level (`--max-value-bytes`).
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
    kept_message_bytes: int = KEPT_MESSAGE_BYTES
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
    fitted: NodeLimits | None = None

    def __post_init__(self) -> None:
        convert_numbers(self)

    def at_level(self, level: int) -> NodeLimits:
        """Returns the limits in force. An upgrade alone must not reject what worked before."""
        if self.fitted is None or level < Since.FITTED_MEMORY:
            return self
        # The open-file limit lowers `max_connections` only after `fitted` has been computed.
        connections = min(self.max_connections, self.fitted.max_connections)
        return msgspec.structs.replace(self.fitted, max_connections=connections)


HIGHEST_LIMITS = NodeLimits(max_key_bytes=2 * MIB, max_large_value_bytes=64 * MIB)
"""No option lets a node accept more than this."""
