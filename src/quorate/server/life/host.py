"""What surrounds a node: a server's process, or a program that embeds the node."""

from contextlib import AbstractContextManager
from typing import Protocol

from quorate.protocol.status import NodeInfo
from quorate.server.running_node import RunningNode


class NodeHost(Protocol):
    """The part of a node's life that differs between a server and a program."""

    def attached(self, running: RunningNode) -> AbstractContextManager[None]:
        """Returns a context from before the node's first turn until after its last one.

        It is entered again, with a new node and an empty state, after the node was healed or has
        found that it has to rejoin.
        """

    def log_start(self, info: NodeInfo) -> None:
        """Logs that the node serves, and where."""
