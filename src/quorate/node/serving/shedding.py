"""Moves the clients of a node that cannot serve to other nodes.

Most clients choose a node only when they connect, and keep a connection whatever errors it gives.
So each connection that exists when the node stops serving is closed, but only when all of its
commands are answered: many clients send an unanswered command again.

A client may connect again before its balancer has noticed anything. So a later connection is closed
too if it still sends commands on data after a while. Connections that only watch the node stay.
"""

from typing import Final

from quorate.kv.table.definition import Definition
from quorate.node.connections.connection import Connection
from quorate.node.monitoring.serving_state import UNCONFIRMED
from quorate.node.parsing.definition import needs_cluster
from quorate.node.traits import Trait
from quorate.wire.resp_reply import encode_error

LOADING: Final = encode_error("LOADING", "this node cannot serve now: the command was not executed")
GRACE_US: Final = 1_000_000
"""A later connection of this age is closed after its next command on data."""
UNCONFIRMED_GRACE_US: Final = 15_000_000
"""Replaces `GRACE_US` while reads time out: all nodes may be down, and reconnecting is useless."""


class Shedding:
    """Sheds the clients of one node.

    Args:
        connections: all connections of the node, by id.
        uses_loading: whether later connections get `LOADING`.

    Attributes:
        reason: why the node cannot serve; empty if it can. While it is set, call `note_command`
            for each command. Read-only.
        leaving: the connections that have yet to be closed, by id; read-only.
    """

    def __init__(self, connections: dict[int, Connection], *, uses_loading: bool) -> None:
        self.reason = ""
        self.leaving: dict[int, Connection] = {}
        self._connections = connections
        self._uses_loading = uses_loading
        self._without_loading: set[int] = set()

    def set_reason(self, reason: str) -> None:
        """Sheds clients for as long as the reason is not empty."""
        if bool(reason) != bool(self.reason):
            self.leaving = self._connections.copy() if reason else {}
            self._without_loading = set(self.leaving)
        self.reason = reason

    def forget(self, connection_id: int) -> None:
        """Removes a client that has disconnected."""
        self.leaving.pop(connection_id, None)
        self._without_loading.discard(connection_id)

    def take_idle(self) -> list[Connection]:
        """Returns the connections to close now."""
        idle = [each for each in self.leaving.values() if each.is_idle and not _is_sending(each)]
        for connection in idle:
            del self.leaving[connection.id]
        return [connection for connection in idle if not _observes_node(connection)]

    def note_command(self, connection: Connection, command: Definition, now: int) -> bool:
        """Handles a command; returns whether it gets `LOADING`, after which its connection ends.

        Quorate's own clients begin with one of its own commands. They move on by themselves, and
        would pass an error that they do not know to the program.
        """
        if command.group == "quorate":
            self._without_loading.add(connection.id)
        if not needs_cluster(command):
            return False
        grace_us = UNCONFIRMED_GRACE_US if self.reason == UNCONFIRMED else GRACE_US
        if now >= connection.opened_at + grace_us:
            self.leaving[connection.id] = connection
        return self._uses_loading and connection.id not in self._without_loading


def _observes_node(connection: Connection) -> bool:
    return connection.command is not None and Trait.OBSERVES_NODE in connection.command.traits


def _is_sending(connection: Connection) -> bool:
    """Whether a part of a request has arrived, perhaps in the middle of a pipeline."""
    return connection.parser.kept_bytes > 0
