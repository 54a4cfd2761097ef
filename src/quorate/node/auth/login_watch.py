"""Finds the connections that have lost their login, and those that have yet to log in."""

from collections import OrderedDict

from quorate.node.auth.logins import Logins
from quorate.node.connections.connection import Connection


class LoginWatch:
    """Watches the connections of one node.

    Attributes:
        users: the users against which they were last reviewed; read-only.
    """

    def __init__(self, logins: Logins, connections: dict[int, Connection]) -> None:
        self.users = logins.known.users
        self._logins = logins
        self._connections = connections
        # Some of these may have logged in since they were added.
        self._unauthenticated: OrderedDict[int, Connection] = OrderedDict()

    def add(self, connection: Connection) -> None:
        """Notes a connection if it has yet to log in."""
        if not connection.closing and self._logins.is_unauthenticated(connection.state):
            self._unauthenticated[connection.id] = connection

    def forget(self, connection_id: int) -> None:
        self._unauthenticated.pop(connection_id, None)

    def take_oldest_unauthenticated(self) -> int | None:
        """Returns the id of the oldest connection that has yet to log in, if there is one."""
        while self._unauthenticated:
            _, connection = self._unauthenticated.popitem(last=False)
            if self._logins.is_unauthenticated(connection.state):
                return connection.id
        return None

    def review(self) -> list[int]:
        """Checks all logins again; returns the ids of the connections to close."""
        self.users = self._logins.known.users
        revoked: list[int] = []
        for connection in self._connections.values():
            state = connection.state
            state.is_trusted = False
            self._logins.review(state, is_confirmed=False)
            self.add(connection)
            if state.is_revoked:
                revoked.append(connection.id)
        return revoked
