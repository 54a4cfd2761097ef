"""The public node classes, which replicate a class in a separate thread or on the running loop.

They extend the handles in `handle` with starting and stopping. `embedded_config` documents the
optional keyword arguments.
"""

import atexit
import contextlib
import os
from collections.abc import Mapping, Sequence
from typing import Self, Unpack

from quorate.classes.host import ClassHost
from quorate.classes.replicated import Replicated
from quorate.embedded.call_commands import service_with_calls
from quorate.embedded.handle import AsyncNodeHandle, ClassCalls, NodeHandle
from quorate.embedded.node_thread import NodeThread
from quorate.embedded.process import disowned_in_children, refuse_gevent
from quorate.embedded.runner import AdminOptions, NodeRunner
from quorate.embedded.services import class_service, log_incident
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeStatus
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.config import ServerConfig
from quorate.server.life.embedded_config import embedded_config


class NodeOptions(AdminOptions, total=False):
    """All optional keywords of a node."""

    call_password: str | Sequence[str] | None
    cluster: str
    election_timeout: float | None
    max_value_bytes: int | None
    serves_calls: bool
    settings: NodeSettings | None
    tls: TlsSettings | None


class EmbeddedNode[ClassT: Replicated](NodeHandle[ClassT]):
    """One node of a cluster that replicates a class. It runs in its own thread.

        with EmbeddedNode(Bank, node=1, members=MEMBERS, directory="bank-1") as bank:
            bank.call(Bank.transfer, "alice", "bob", 5)

    Any number of threads may call the node. It is closed when the application exits. In a forked
    process, calls raise `NodeStoppedError`.

    Args:
        cls: a subclass of `Replicated`.
        node: the id of this node.
        members: the `HOST:PORT` address of each initial member of the cluster, by id.
        directory: this node's data directory. Never start two nodes on copies of one directory.
        options: `cluster`, `election_timeout`, `max_value_bytes`, `settings`, `tls`, `admin`,
            `join`, `admin_password`, `insecure`, `serves_calls`, `call_password`, `listen_peer` and
            `listen_admin`.

    Raises:
        TypeError: the class cannot be replicated.
        ValueError: an option is invalid.
    """

    def __init__(
        self,
        cls: type[ClassT],
        *,
        node: int | str,
        members: Mapping[int, str],
        directory: str | os.PathLike[str],
        **options: Unpack[NodeOptions],
    ) -> None:
        config = embedded_config(node=node, members=members, directory=directory, **options)
        self._runner, calls = _new_class_node(cls, config, options)
        self._registrations = contextlib.ExitStack()
        super().__init__(self._runner.link, calls, NodeThread(self._runner.link))

    def start(self) -> None:
        """Starts the node. It does not wait for the other nodes; calls do.

        Raises:
            CannotListenError: its address is in use or does not belong to this machine.
            StorageError: its data directory cannot be used.
            ValueError: the directory belongs to another node or cluster, or the files for TLS
                cannot be used.
            RuntimeError: gevent has patched the threads of this process.
        """
        refuse_gevent()
        self._thread.start()
        try:
            self._registrations.enter_context(disowned_in_children(self._thread.disown))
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
        """Describes the node as `quorate status` does. Use `dict(status)` for JSON output."""
        return self._thread.run(self._runner.status)

    def raise_level(self) -> int:
        """Raises the cluster's feature level and returns it. Call it on the leader."""
        return self._thread.run(self._link.raise_level)

    def __enter__(self) -> Self:
        """Starts the node."""
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Closes the node."""
        self.close()


class AsyncEmbeddedNode[ClassT: Replicated](AsyncNodeHandle[ClassT]):
    """One node of a cluster that replicates a class. It runs on your application's event loop.

        async with AsyncEmbeddedNode(Bank, node=1, members=MEMBERS, directory="bank-1") as bank:
            await bank.call(Bank.transfer, "alice", "bob", 5)

    If your code blocks the loop for an election timeout, the node loses its leadership. Use
    `EmbeddedNode` in such an application.

    Args:
        cls: a subclass of `Replicated`.
        node: the id of this node.
        members: the `HOST:PORT` address of each initial member of the cluster, by id.
        directory: this node's data directory. Never start two nodes on copies of one directory.
        options: `cluster`, `election_timeout`, `max_value_bytes`, `settings`, `tls`, `admin`,
            `join`, `admin_password`, `insecure`, `serves_calls`, `call_password`, `listen_peer` and
            `listen_admin`.

    Raises:
        TypeError: the class cannot be replicated.
        ValueError: an option is invalid.
    """

    def __init__(
        self,
        cls: type[ClassT],
        *,
        node: int | str,
        members: Mapping[int, str],
        directory: str | os.PathLike[str],
        **options: Unpack[NodeOptions],
    ) -> None:
        config = embedded_config(node=node, members=members, directory=directory, **options)
        self._runner, calls = _new_class_node(cls, config, options)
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
        """Describes the node as `quorate status` does. Use `dict(status)` for JSON output."""
        return await self._runner.status()

    async def raise_level(self) -> int:
        """Raises the cluster's feature level and returns it. Call it on the leader."""
        return await self._link.raise_level()

    async def __aenter__(self) -> Self:
        """Starts the node."""
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Closes the node."""
        await self.close()


def _new_class_node(
    cls: type[Replicated], config: ServerConfig, options: NodeOptions
) -> tuple[NodeRunner, ClassCalls]:
    """Checks a class, and returns the parts of its node."""
    host = ClassHost(cls, report=log_incident)
    calls = ClassCalls(host, max_command_bytes=config.settings.limits.max_value_bytes)
    if options.get("serves_calls"):
        return NodeRunner(config, service_with_calls(host, config.call_passwords)), calls
    return NodeRunner(config, class_service(host)), calls
