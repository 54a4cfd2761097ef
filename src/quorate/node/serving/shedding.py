"""Moves the clients of a node that cannot serve to other nodes.

Most clients choose a node only when they connect, and keep a connection whatever errors it gives.
So each connection that exists when the node stops serving is closed, but only when all of its
commands are answered: many clients send an unanswered command again.

A client may connect again before its balancer has noticed anything. So a later connection is closed
too if it still sends commands on data after a while. Connections that only watch the node stay.
"""

from typing import Final

from quorate.kv.table.definition import Definition
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.monitoring.serving_state import UNCONFIRMED
from quorate.node.parsing.definition import needs_cluster
from quorate.node.traits import Trait
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.wire.resp_reply import encode_error

LOADING: Final = encode_error("LOADING", "this node cannot serve now: the command was not executed")
GRACE_US: Final = 1_000_000
"""A later connection of this age is closed after its next command on data."""
UNCONFIRMED_GRACE_US: Final = 15_000_000
"""Replaces `GRACE_US` while reads time out: all nodes may be down, and reconnecting is useless."""


class Shedding(NodePart):
    """Sheds the clients of one node. It sleeps while the node serves."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.reason = ""
        """Why the node cannot serve. Unless it is empty, call `note_command` for each command."""
        self._connections = parts.get(ConnectionTable).by_id
        self._leaving = parts.get(ConnectionTable).shed
        self._uses_loading = parts.limits.sheds_with_loading
        self._without_loading: set[int] = set()
        self.sleep()

    def set_reason(self, reason: str) -> None:
        """Sheds clients for as long as the reason is not empty."""
        if bool(reason) != bool(self.reason):
            if reason:
                self._leaving.update(self._connections)
                self.wake()
            else:
                self._leaving.clear()
                self.sleep()
            self._without_loading = set(self._leaving)
        self.reason = reason

    def forget(self, connection: Connection, _now: int) -> None:
        self._leaving.pop(connection.id, None)
        self._without_loading.discard(connection.id)

    def end_turn(self, _turn: Turn) -> None:
        idle = [each for each in self._leaving.values() if each.is_idle and not _is_sending(each)]
        for connection in idle:
            del self._leaving[connection.id]
            if not _observes_node(connection):
                connection.end_input()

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
            self._leaving[connection.id] = connection
        return self._uses_loading and connection.id not in self._without_loading


def _observes_node(connection: Connection) -> bool:
    return connection.command is not None and Trait.OBSERVES_NODE in connection.command.traits


def _is_sending(connection: Connection) -> bool:
    """Whether a part of a request has arrived, perhaps in the middle of a pipeline."""
    return connection.parser.kept_bytes > 0
