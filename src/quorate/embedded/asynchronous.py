"""A node of a replicated class on the program's own event loop."""

import os
from collections.abc import Mapping
from typing import Self, Unpack

from quorate.classes.host import ClassHost
from quorate.classes.replicated import Replicated
from quorate.embedded.async_handle import AsyncNodeHandle
from quorate.embedded.base_handle import ClassT_co
from quorate.embedded.class_calls import ClassCalls
from quorate.embedded.options import NodeOptions
from quorate.embedded.runner import NodeRunner
from quorate.embedded.services import class_service, log_incident
from quorate.protocol.status import NodeStatus
from quorate.server.config import ServerConfig
from quorate.server.life.embedded_config import embedded_config


def new_class_node(cls: type[Replicated], config: ServerConfig) -> tuple[NodeRunner, ClassCalls]:
    """Checks a class, and returns the parts of its node."""
    host = ClassHost(cls, report=log_incident)
    calls = ClassCalls(host, max_command_bytes=config.settings.limits.max_value_bytes)
    return NodeRunner(config, class_service(host)), calls


class AsyncEmbeddedNode(AsyncNodeHandle[ClassT_co]):
    """One node of a cluster that replicates a class, on the program's event loop.

        async with AsyncEmbeddedNode(Bank, node=1, members=MEMBERS, directory="bank-1") as bank:
            await bank.call(Bank.transfer, "alice", "bob", 5)

    The node shares the loop with the program, so code that blocks the loop for an election timeout
    costs it its leadership. Such a program should use `EmbeddedNode`.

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
        super().__init__(self._runner.link, calls)

    async def start(self) -> None:
        """Starts the node. It does not wait for the other nodes; calls do.

        Raises:
            CannotListenError: its address is in use or does not belong to this machine.
            StorageError: its data directory cannot be used.
            ValueError: the directory belongs to another node or cluster, or the files for TLS
                cannot be used.
        """
        await self._runner.start()

    async def close(self) -> None:
        """Gives calls a few seconds to finish, hands leadership over, and stops the node."""
        await self._runner.stop()

    async def status(self) -> NodeStatus:
        """Describes the node as `quorate status` does, with its findings."""
        return await self._runner.status()

    async def __aenter__(self) -> Self:
        """Starts the node."""
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Closes the node."""
        await self.close()
