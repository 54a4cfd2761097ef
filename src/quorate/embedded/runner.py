"""Starts and stops an embedded node, whose life cycle runs as an asyncio task.

While the node runs, it is attached to a `NodeLink`, which passes the application's calls to it.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterator, Sequence
from typing import TypedDict

from quorate.embedded.link import NodeLink
from quorate.embedded.process import (
    PauseWatch,
    disowned_in_children,
    refuse_gevent,
    release_descriptors,
)
from quorate.node.service import Service
from quorate.protocol.status import NodeInfo, NodeStatus
from quorate.replica.state_machine import ApplyError
from quorate.runtime.background import running_tasks
from quorate.server.config import ServerConfig
from quorate.server.life.cycle import LifeCycle
from quorate.server.life.running_node import RunningNode

_log = logging.getLogger("quorate")


class AdminOptions(TypedDict, total=False):
    """The options for the admin port, the listen addresses, and joining a running cluster."""

    admin: str | None
    join: Sequence[str]
    admin_password: str | None
    insecure: bool
    listen_peer: str | None
    listen_admin: str | None


class NodeRunner:
    """Starts and stops one node. It can be started again after it has stopped."""

    def __init__(self, config: ServerConfig, service: Service) -> None:
        self.config = config
        self.link = NodeLink(config.node)
        self._service = service
        self._running: tuple[LifeCycle, asyncio.Task[None]] | None = None

    async def start(self) -> None:
        """Returns once the node has opened its ports and directory, without awaiting a leader."""
        if self._running is not None:
            raise RuntimeError(f"node {self.config.node} has been started already")
        if not isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop):
            refuse_gevent()  # only asyncio's own loop waits in a way that gevent patches
        life = LifeCycle(self.config, self._service, self)
        self.link.open()
        task = asyncio.create_task(self._run(life), name=f"quorate node {self.config.node}")
        self._running = life, task
        opened = asyncio.create_task(life.opened.wait())
        try:
            await asyncio.wait((task, opened), return_when=asyncio.FIRST_COMPLETED)
        finally:
            opened.cancel()
            if not life.opened.is_set():  # it has failed, or this wait was cancelled
                await self.stop()
        if self.link.failure is not None and not life.opened.is_set():
            raise self.link.failure

    async def stop(self) -> None:
        """Lets calls finish, hands leadership over, and stops the node; at once if cancelled."""
        if self._running is None:
            return
        life, task = self._running
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.config.settings.limits.command_timeout_us / 1e6):
                    await self.link.drain()
            life.stop.signal()
            await asyncio.wait((task,))
        except asyncio.CancelledError:
            task.cancel()
            await asyncio.wait((task,))
            raise
        finally:
            self._running = None
            self.link.cancel_callbacks()

    async def status(self) -> NodeStatus:
        """Describes the node, as soon as it runs."""
        while (node := self.link.node) is None:
            if not self.link.is_open:
                raise self.link.stopped_error()
            await self.link.next_event()
        return node.status()

    async def _run(self, life: LifeCycle) -> None:
        failure: BaseException | None = None
        try:
            with disowned_in_children(self._disown):
                await life.run()
        except Exception as error:  # noqa: BLE001 - every call reports it
            if life.opened.is_set():  # else `start` raises it
                _log.error("node %d has stopped: %s", self.config.node, error, exc_info=error)
            # Unwrap exceptions from the application's own code, so that it can recognize them.
            failure = error.original if isinstance(error, ApplyError) else error
        finally:
            self.link.close(failure)

    def _disown(self) -> None:
        """Lets go of the node in a forked process, where it must neither run nor be stopped."""
        node, self._running = self.link.node, None
        self.link.disown()
        info = NodeInfo() if node is None else node.overview.info
        release_descriptors(self.config.data_dir, (*info.peer_sockets, *info.client_sockets))

    def report_listening(self) -> None:
        """Does nothing, because only the application knows when its process is ready."""

    @contextlib.contextmanager
    def attached(self, running: RunningNode) -> Iterator[None]:
        """Passes the application's calls to a node while that node runs."""
        running.driver.after_turn = self.link.after_turn
        self.link.attach(running.node, running.driver.request_turn)
        timeout_s = self.config.settings.raft.election_timeout_us / 1e6
        try:
            with running_tasks(PauseWatch(self.config.node, timeout_s).run()):
                yield
        finally:
            self.link.detach()

    def log_start(self, info: NodeInfo) -> None:
        """Logs the node's addresses."""
        operators = f"operators on {info.client_address}" if info.client_address else "no operators"
        ports = f"{operators} and peers on {info.peer_address}"
        _log.info("node %d of cluster %s serves %s", self.config.node, info.cluster_id, ports)
