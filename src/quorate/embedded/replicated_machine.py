"""An embedded node for an application's own state machine, whose commands and replies are bytes."""

import asyncio
import os
from collections.abc import Callable, Mapping
from typing import Any, Self, Unpack

from quorate.client.core.errors import ClerkError
from quorate.embedded.runner import AdminOptions, NodeRunner
from quorate.embedded.services import QueryFailure, as_bytes, machine_service
from quorate.node.features.local_calls import LocalCall
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeStatus
from quorate.replica.state_machine import StateMachine
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.life.embedded_config import embedded_config


class ReplicatedMachine[QueryT, ResultT]:
    """A state machine that is replicated on every node of a cluster.

    All nodes execute the same commands, in the same order and exactly once. Use it as an
    asynchronous context manager:

        async with ReplicatedMachine(Counter, node=1, members=MEMBERS, directory="one") as counter:
            await counter.apply(b"5")

    Calls time out after the settings' `command_timeout_us`. After a disk error or an exception from
    the machine's `apply`, every call raises that error.

    Args:
        new_machine: creates the machine in its initial state; usually its class.
        node: the id of this node.
        members: the `HOST:PORT` address of every node, including this one, by id. Pass the same
            mapping on all nodes.
        directory: this node's data directory. Never start two nodes on copies of one directory.
        cluster: the cluster name. Nodes with different cluster names reject each other.
        settings: limits and timeouts.
        tls: the certificates that authenticate and encrypt the links; None for plain text.
        options: `admin`, `join`, `admin_password`, `insecure`, `listen_peer` and `listen_admin`,
            as for an `EmbeddedNode`.
    """

    def __init__(
        self,
        new_machine: Callable[[], StateMachine[QueryT, ResultT]],
        *,
        node: int,
        members: Mapping[int, str],
        directory: str | os.PathLike[str],
        cluster: str = "machine",
        settings: NodeSettings | None = None,
        tls: TlsSettings | None = None,
        **options: Unpack[AdminOptions],
    ) -> None:
        config = embedded_config(
            node=node,
            members=members,
            directory=directory,
            cluster=cluster,
            settings=settings,
            tls=tls,
            **options,
        )
        self._limits = config.settings.limits
        self._runner = NodeRunner(config, machine_service(new_machine))
        self._link = self._runner.link

    async def apply(self, command: bytes) -> bytes:
        """Executes a command once on every node; returns the machine's reply.

        Raises:
            NotExecutedError: there was no leader in time. The command will never be executed.
            OutcomeUnknownError: the command takes effect once or not at all.
        """
        limit = self._limits.max_value_bytes
        if len(command) > limit:
            raise ValueError(f"a command may have at most {limit} bytes, not {len(command)}")
        reply: bytes = await self._run(LocalCall(command=as_bytes(command)), "the command")
        return reply

    async def query(self, query: QueryT) -> ResultT:
        """Answers a query from a state that includes every command finished before this call.

        Raises:
            UnavailableError: there was no leader in time.
            Exception: whatever the machine raises.
        """
        answer: ResultT | QueryFailure = await self._run(LocalCall(query=query), "the query")
        if isinstance(answer, QueryFailure):
            raise answer.error
        return answer

    @property
    def leader(self) -> int | None:
        """The leader's id, as far as this node knows."""
        return self._link.leader

    async def status(self) -> NodeStatus:
        """Describes the node as `quorate status` does, with its findings."""
        return await self._runner.status()

    async def raise_level(self) -> int:
        """Raises the cluster's feature level and returns it. Call it on the leader."""
        return await self._link.raise_level()

    async def _run(self, call: LocalCall, name: str) -> Any:  # noqa: ANN401 - typed by the caller
        deadline = asyncio.get_running_loop().time() + self._limits.command_timeout_us / 1e6
        try:
            await self._link.run(call, name, deadline=deadline)
        except ClerkError:
            if self._link.failure is None:
                raise
        else:
            return call.result
        raise self._link.failure

    async def __aenter__(self) -> Self:
        """Starts the node.

        Raises:
            CannotListenError: its address is in use or does not belong to this machine.
            StorageError: its data directory cannot be used.
            ValueError: the directory belongs to another node or cluster, or the files for TLS
                cannot be used.
        """
        await self._runner.start()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        """Hands leadership over and stops the node."""
        await self._runner.stop()
