"""Moves the clients of a node that cannot serve to other nodes.

Most clients choose a node only when they connect, and keep a connection whatever errors it gives.
So each connection that exists when the node becomes unable is closed, but only when all of its
commands are answered: many clients send an unanswered command again. Later connections stay open.
"""

from typing import Final

from quorate.kv.definition import Command
from quorate.node.connection import Connection
from quorate.wire.resp_reply import encode_error

LOADING: Final = encode_error("LOADING", "this node cannot serve now: the command was not executed")
_WATCHING: Final = frozenset({"monitor", "quorate.ask", "quorate.metrics", "quorate.status"})
"""A connection with one of these as its last command is meant for this very node."""


class Shedding:
    """Sheds the clients of one node.

    Args:
        connections: all of them, by id.
        may_use_loading: whether new connections get `LOADING` meanwhile.

    Attributes:
        leaving: the connections that have yet to be closed, by id; read-only.
        uses_loading: whether they get it now, so that `gets_loading` has to be asked; read-only.
    """

    def __init__(self, connections: dict[int, Connection], *, may_use_loading: bool) -> None:
        self.leaving: dict[int, Connection] = {}
        self.uses_loading = False
        self._connections = connections
        self._may_use_loading = may_use_loading
        self._keep_errors: set[int] = set()

    def begin(self) -> None:
        """Marks the present connections to be closed."""
        self.leaving = self._connections.copy()
        self._keep_errors = set(self.leaving)
        self.uses_loading = self._may_use_loading

    def end(self) -> None:
        """Keeps all connections, because the node serves again."""
        self.leaving, self._keep_errors = {}, set()
        self.uses_loading = False

    def forget(self, connection_id: int) -> None:
        """Removes a client that has disconnected."""
        self.leaving.pop(connection_id, None)
        self._keep_errors.discard(connection_id)

    def take_idle(self) -> list[Connection]:
        """Returns the connections to close now."""
        idle = [each for each in self.leaving.values() if each.is_idle and not _is_sending(each)]
        for connection in idle:
            del self.leaving[connection.id]
            self._keep_errors.discard(connection.id)
        return [connection for connection in idle if connection.command not in _WATCHING]

    def gets_loading(
        self, connection: Connection, command: Command, *, needs_cluster: bool
    ) -> bool:
        """Whether a command is answered `LOADING`, after which its connection ends.

        Quorate's own clients begin with one of its own commands. They move on by themselves, and
        would pass an error that they do not know to the program.
        """
        if command.group == "quorate":
            self._keep_errors.add(connection.id)
        return needs_cluster and connection.id not in self._keep_errors


def _is_sending(connection: Connection) -> bool:
    """Whether a part of a request has arrived, perhaps in the middle of a pipeline."""
    return connection.parser.kept_bytes > 0
