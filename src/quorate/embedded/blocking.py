"""A node of a replicated class in a thread of its own."""

import atexit
import contextlib
import os
from collections.abc import Mapping
from typing import Self, Unpack

from quorate.embedded import forks
from quorate.embedded.asynchronous import new_class_node
from quorate.embedded.base_handle import ClassT_co
from quorate.embedded.handle import NodeHandle
from quorate.embedded.node_thread import NodeThread
from quorate.embedded.options import NodeOptions
from quorate.protocol.status import NodeStatus
from quorate.server.life.embedded_config import embedded_config


class EmbeddedNode(NodeHandle[ClassT_co]):
    """One node of a cluster that replicates a class, in a thread of its own.

        with EmbeddedNode(Bank, node=1, members=MEMBERS, directory="bank-1") as bank:
            bank.call(Bank.transfer, "alice", "bob", 5)

    Any number of threads may call it. It is closed when the program exits. In a forked process its
    calls raise `NodeStoppedError`.

    Args:
        cls: a subclass of `Replicated`.
        node: the id of this node.
        members: the address `HOST:PORT` of each node with which the cluster begins, by id.
        directory: keeps this node's data. Never start two nodes on copies of one directory.
        options: `cluster`, `settings`, `tls`, `admin`, `join`, `admin_password` and `insecure`.

    Raises:
        TypeError: the class cannot be replicated.
        ValueError: an option is wrong.
    """

    def __init__(
        self,
        cls: type[ClassT_co],
        *,
        node: int,
        members: Mapping[int, str],
        directory: str | os.PathLike[str],
        **options: Unpack[NodeOptions],
    ) -> None:
        config = embedded_config(node=node, members=members, directory=directory, **options)
        self._runner, calls = new_class_node(cls, config)
        self._registrations = contextlib.ExitStack()
        super().__init__(self._runner.link, calls, NodeThread(self._runner.link))

    def start(self) -> None:
        """Starts the node. It does not wait for the other nodes; calls do.

        Raises:
            CannotListenError: its address is in use or does not belong to this machine.
            StorageError: its data directory cannot be used.
            ValueError: the directory belongs to another node or cluster, or the files for TLS
                cannot be used.
        """
        self._thread.start()
        try:
            self._registrations.enter_context(forks.disowned_in_children(self._thread.disown))
            self._registrations.callback(atexit.unregister, atexit.register(self.close))
            self._thread.run(self._runner.start)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Gives calls a few seconds to finish, hands leadership over, and stops the node."""
        self._thread.stop(self._runner.stop)
        self._registrations.close()

    def status(self) -> NodeStatus:
        """Describes the node as `quorate status` does, with its findings."""
        return self._thread.run(self._runner.status)

    def __enter__(self) -> Self:
        """Starts the node."""
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Closes the node."""
        self.close()
