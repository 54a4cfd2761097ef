"""The driver's interface for client connections: it opens them, passes in bytes, closes them.

A request takes this path:

1. `OpenConnections` splits a client's bytes into requests.
2. The `Dispatcher` looks up the command, has it authorized and parsed, and runs it.
3. If the request needs other nodes, `Admission` decides when it begins, or gives it up.
4. `InFlight` submits it to the replica, and retries it until its outcome is known.
5. The `Responder` passes the replies to the driver, in request order for each connection.
"""

from itertools import count

from quorate.node.admission.admission import Admission
from quorate.node.backup_tasks import BackupResult
from quorate.node.calls.requests import Request
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.connections.description import first_connection_id
from quorate.node.definitions.parser import Parser
from quorate.node.dispatcher import Dispatcher
from quorate.node.features.backups import Backups
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.logins import Logins
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.relayed import Relays
from quorate.node.monitoring.meter import Meter
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.replies import Reply
from quorate.protocol.status import Statistics
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_error

_TOO_MANY_CONNECTIONS = encode_error("ERR", "max number of clients reached")


class Gateway:
    """The node's client-facing interface, which the driver calls between turns."""

    def __init__(self, parts: NodeParts) -> None:
        self.clients: OpenConnections = parts.get(OpenConnections)
        self.meter = parts.get(Meter)
        self._parts = parts
        self._table = parts.get(ConnectionTable)

    @property
    def connections(self) -> int:
        return len(self._table.by_id)

    @property
    def level(self) -> int:
        """The cluster's feature level, which decides how requests are parsed."""
        return self._parts.get(Parser).level

    @property
    def is_idle(self) -> bool:
        """Whether every request is answered and every reply was passed to the driver."""
        return self._parts.are_idle()

    @property
    def has_answers(self) -> bool:
        """Whether something can be done for a client without waiting for other nodes."""
        return bool(self._table.active)

    def add_request(self, connection_id: int, request: Request, *, size: int, now: int) -> None:
        """Handles a request of a client in this process, which takes up `size` bytes."""
        self._parts.get(InFlight).begin_chunk()
        self._parts.get(Admission).add(
            self._table.by_id[connection_id], request, size=size, now=now
        )

    def relay_answered(self, ticket: int, reply: Reply) -> None:
        """Handles another member's reply to a command of `GatewayReady.relays`."""
        self._parts.get(Relays).take_reply(ticket, reply)

    def backup_task_done(self, result: BackupResult) -> None:
        """Handles the result of one of `GatewayReady.backup_tasks`."""
        self._parts.get(Backups).take_result(result)


class OpenConnections(NodePart):
    """Opens and closes connections, and takes their input."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._logins = parts.get(Logins)
        self._statistics = parts.get(Statistics)
        self._meter = parts.get(Meter)
        self._traffic = self._meter.client_traffic
        self._connection_ids = count(first_connection_id(parts.replica.raft.me))
        self._table = parts.get(ConnectionTable)
        self._connections = self._table.by_id
        self._memory = self._table.memory
        self._parser = parts.get(Parser)
        self._authorizer = parts.get(Authorizer)
        self._dispatcher = parts.get(Dispatcher)

    def open_connection(
        self, addresses: tuple[str, str] = ("", ""), now: int = 0, descriptor: int = -1
    ) -> int:
        """Adds a client; returns the id of its connection.

        At the connection limit, the new client replaces the oldest unauthenticated client. If there
        is none, the new client gets an error and is disconnected.
        """
        self._statistics.connections += 1
        connection = Connection(
            next(self._connection_ids),
            self._parser.limits,
            self._memory,
            self._meter.answers,
            self._table.active,
            addresses=addresses,
            descriptor=descriptor,
            now=now,
        )
        if len(self._connections) >= self._parser.limits.max_connections:
            replaced = self._logins.take_oldest_unauthenticated()
            if replaced is None:
                self._statistics.refused_connections += 1
                self._meter.refusals.add_connection(now)
                connection.answer(_TOO_MANY_CONNECTIONS)
                connection.close_when_answered()
            else:
                self._table.killed.append(replaced)
        self._logins.add(connection)
        connection.parser.large_limits = self._parser.large_limits
        self._connections[connection.id] = connection
        connection.activate()
        return connection.id

    # ------------------------------------------------------------------ input and output

    def is_unauthenticated(self, connection_id: int) -> bool:
        """Whether a client has yet to log in."""
        connection = self._connections.get(connection_id)
        return connection is not None and self._logins.is_unauthenticated(connection.state)

    def permits(self, connection_id: int, arguments: list[bytes]) -> bool:
        """Whether a client's user may make a call."""
        connection = self._connections.get(connection_id)
        return connection is not None and self._authorizer.permits(connection, arguments)

    def user_name(self, connection_id: int) -> bytes:
        return self._connections[connection_id].state.user_name

    def key_patterns(self, connection_id: int) -> list[bytes]:
        """Returns the key patterns in the rules of a client that is logged in."""
        return self._authorizer.key_patterns(self._connections[connection_id])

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
        if connection is None or connection.is_closing or connection.final_reply is not None:
            return self.is_congested(connection_id)
        requests = connection.receive(data, now)
        self._traffic.add_input(len(data), requests, now)
        self._dispatcher.read_requests(connection, now)
        if not requests and connection.wait is None and self.is_unauthenticated(connection_id):
            self._authorizer.count_refusal(connection, now)  # such as an endless run of empty lines
        if connection.unread or connection.has_output or connection.is_closing:
            connection.activate()
        is_congested = connection.is_congested
        connection.activity.note_input_handled(has_more=is_congested and connection.wait is None)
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
            connection.note_unsent(size, now)

    def client_progressed(self, connection_id: int, now: int) -> None:
        """Reports that a client with unread replies is still sending, so that it is not evicted."""
        self._memory.note_progress(connection_id, now)

    # ------------------------------------------------------------------ the end

    def close_connection(self, connection_id: int, now: int) -> None:
        """Removes a client that has disconnected. Requests under way may still be executed."""
        self._table.close(connection_id, now)

    def finish_connection(self, connection_id: int) -> None:
        """Closes a connection once everything is answered, because no more input follows.

        Either the client has closed its side, or the node has stopped reading because it is
        shutting down or shedding the client.
        """
        connection = self._connections.get(connection_id)
        if connection is not None:
            connection.end_input()

    def take_parser(self, connection_id: int) -> RequestParser | None:
        """Calls `finish_connection`, and leaves the client's remaining input to the caller.

        Returns:
            The parser that has read the input so far; None if the connection has ended.
        """
        connection = self._connections.get(connection_id)
        if connection is None:
            return None
        self.finish_connection(connection_id)
        return connection.take_parser(self._parser.limits)
