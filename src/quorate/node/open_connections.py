"""The open connections of one node, as the driver sees them: it opens, feeds and closes them.

Replies leave in the turns of the `Gateway`.
"""

from itertools import count

from quorate.node.auth.login_watch import LoginWatch
from quorate.node.authorizer import Authorizer
from quorate.node.commands.context import NodeParts
from quorate.node.connections.connection import Connection
from quorate.node.connections.ids import first_connection_id
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.stalled import stalled_connections
from quorate.node.connections.wait_list import WaitList
from quorate.node.dispatcher import Dispatcher
from quorate.node.listeners import EventListeners
from quorate.node.monitoring.log_lines import overflow_line
from quorate.node.monitoring.meter import Meter
from quorate.node.parsing.parser import Parser
from quorate.node.ready import GatewayReady
from quorate.node.requests.pending import PendingRequests
from quorate.node.requests.read_queue import ReadQueue
from quorate.protocol.levels import Since
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_error

_TOO_MANY_CONNECTIONS = encode_error("ERR", "max number of clients reached")


class OpenConnections:
    """Keeps the table of connections, and removes a closed one from all parts of the gateway.

    Args:
        connections: the table, by id. The other parts only read it.
        active: the connections that can make progress now, by id.
    """

    def __init__(  # noqa: PLR0913 - each part keeps something of a connection
        self,
        node: NodeParts,
        connections: dict[int, Connection],
        active: dict[int, Connection],
        *,
        parser: Parser,
        authorizer: Authorizer,
        dispatcher: Dispatcher,
        waits: WaitList,
        pending: PendingRequests,
        reads: ReadQueue,
        listeners: EventListeners,
        memory: ClientMemory,
        login_watch: LoginWatch,
    ) -> None:
        self._limits = node.limits
        self._logins = node.logins
        self._statistics = node.statistics
        self._meter: Meter = node.meter
        self._traffic = node.meter.client_traffic
        self._connection_ids = count(first_connection_id(node.replica.raft.me))
        self._connections = connections
        self._active = active
        self._parser = parser
        self._authorizer = authorizer
        self._dispatcher = dispatcher
        self._waits = waits
        self._pending = pending
        self._reads = reads
        self._listeners = listeners
        self._memory = memory
        self._login_watch = login_watch

    def open_connection(
        self, addresses: tuple[str, str] = ("", ""), now: int = 0, descriptor: int = -1
    ) -> int:
        """Adds a client; returns the id of its connection.

        At the limit on connections, the client replaces the oldest unauthenticated one. If there is
        none, it gets an error and its connection ends.

        Args:
            addresses: the client's address, and the local address that it connected to.
            now: the present time.
            descriptor: the file descriptor of its socket, for `CLIENT LIST`.
        """
        self._statistics.connections += 1
        connection = Connection(
            next(self._connection_ids),
            self._limits,
            self._memory,
            self._meter.answers,
            self._active,
            addresses=addresses,
            now=now,
        )
        connection.descriptor = descriptor
        if len(self._connections) >= self._limits.max_connections:
            replaced = self._login_watch.take_oldest_unauthenticated()
            if replaced is None:
                self._statistics.refused_connections += 1
                self._meter.refusals.add_connection(now)
                connection.answer(_TOO_MANY_CONNECTIONS)
                connection.closing = True
            else:
                self._dispatcher.killed.append(replaced)
        self._login_watch.add(connection)
        connection.parser.large_limits = self._parser.large_limits
        self._connections[connection.id] = connection
        connection.activate()
        return connection.id

    def fit_limits(self, level: int) -> None:
        """Applies the limits of a known feature level. At startup, the level is only a guess."""
        if self._limits.fitted is not None and level >= Since.FITTED_MEMORY:
            self._limits = self._limits.at_level(level)
            self._memory.set_limits(self._limits)
            self._parser.set_limits(self._limits)
            for connection in self._connections.values():
                connection.parser.large_limits = self._parser.large_limits

    # ------------------------------------------------------------------ input and output

    def is_unauthenticated(self, connection_id: int) -> bool:
        """Whether a client has yet to log in."""
        connection = self._connections.get(connection_id)
        return connection is not None and self._logins.is_unauthenticated(connection.state)

    def has_other_users(self) -> bool:
        """Whether a client could log in as a user other than `default`."""
        return any(user.is_enabled for user in self._logins.known.users.others)

    def is_congested(self, connection_id: int) -> bool:
        """Whether no more should be read from this client for now."""
        connection = self._connections.get(connection_id)
        return connection is None or connection.is_congested

    def client_data(self, connection_id: int, data: bytes, now: int) -> bool:
        """Handles a client's bytes; returns `is_congested`."""
        connection = self._connections.get(connection_id)
        if connection is None or connection.closing or connection.final_reply is not None:
            return self.is_congested(connection_id)
        if connection.has_begun_write and connection.is_idle:
            connection.has_begun_write = connection.is_incomplete or connection.has_filled
        try:
            requests = connection.parser.receive(data)
        except ProtocolError as error:
            requests = error.requests
            connection.finish(encode_error("ERR", str(error)))
        if connection.wait is not None:
            connection.wait.input_bytes -= len(data)
        connection.active_at = now
        connection.received += len(requests)
        self._traffic.add_input(len(data), len(requests), now)
        connection.unread.extend(requests)
        self._dispatcher.read_requests(connection, now)
        if not requests and connection.wait is None and self.is_unauthenticated(connection_id):
            self._authorizer.count_refusal(connection, now)  # such as an endless run of empty lines
        if connection.unread or connection.has_output or connection.closing:
            connection.activate()
        is_congested = connection.is_congested
        connection.has_filled = is_congested and connection.wait is None
        return is_congested

    def missing_bytes(self, connection_id: int) -> int:
        """Returns how many bytes a client has yet to send of a long argument."""
        connection = self._connections.get(connection_id)
        return 0 if connection is None else connection.parser.missing_bytes

    def client_unsent(self, connection_id: int, size: int, now: int) -> None:
        """Reports how many bytes of replies the client's socket has not taken.

        Call it when the socket takes only a part of what `take_ready` returned, when it has taken
        everything, and periodically in between.
        """
        connection = self._connections.get(connection_id)
        if connection is not None:
            self._memory.set_unsent(connection_id, size, now)
            connection.is_writable = not size
            if connection.is_writable:
                connection.activate()

    def client_progressed(self, connection_id: int, now: int) -> None:
        """Reports that a client with unread replies is still sending, so that it is not evicted."""
        self._memory.note_progress(connection_id, now)

    # ------------------------------------------------------------------ the end

    def close_connection(self, connection_id: int, now: int) -> None:
        """Removes a client that has disconnected. Requests under way may still be executed."""
        connection = self._connections.get(connection_id)
        if connection is None:
            return
        self._listeners.forget(connection)
        self._waits.end(connection, now)
        self._reads.forget(connection)
        self._dispatcher.forget(connection)
        self._login_watch.forget(connection_id)
        self._pending.forget(connection)
        connection.drop()
        self._memory.forget(connection_id, now)
        self._active.pop(connection_id, None)
        del self._connections[connection_id]

    def finish_connection(self, connection_id: int) -> None:
        """Ends a connection when everything is answered, because no more input follows.

        The client has closed its side, or the node reads no more: it stops, or sheds the client.
        """
        connection = self._connections.get(connection_id)
        if connection is not None:
            connection.has_input_ended = True
            connection.finish()

    def take_parser(self, connection_id: int) -> RequestParser | None:
        """Calls `finish_connection`, and leaves the client's remaining input to the caller.

        Returns:
            The parser that has read the input so far; None if the connection has ended.
        """
        connection = self._connections.get(connection_id)
        if connection is None:
            return None
        self.finish_connection(connection_id)
        parser, connection.parser = connection.parser, RequestParser(self._limits.request)
        return parser

    def evict_stalled(self, ready: GatewayReady, now: int) -> None:
        for connection_id in stalled_connections(self._memory, self._connections, now):
            self.close_connection(connection_id, now)
            ready.evicted.append(connection_id)
            self._statistics.evicted_clients += 1

    def kill_overflowed(self, ready: GatewayReady) -> None:
        overflowed = self._memory.pushes.take_overflowed()
        if overflowed:
            self._dispatcher.killed += overflowed
            self._statistics.push_overflows += len(overflowed)
            line = overflow_line(self._connections[overflowed[0]], others=len(overflowed) - 1)
            ready.audit = (*ready.audit, line)

    def close_killed(self, ready: GatewayReady, now: int) -> None:
        killed = self._dispatcher.killed
        while killed:
            connection_id = killed.pop()
            if connection_id in self._connections:
                ready.killed.append(connection_id)
                self.close_connection(connection_id, now)
