"""Runs a node from startup to shutdown, as a server or embedded in an application.

In one *run*, the node listens on its ports, opens the data directory, bootstraps or joins the
cluster if the directory is empty, serves, and stops. Another run follows immediately if the node
must restart without data. That happens when it is healed or adopts a state (`healing`), or when the
cluster that it meant to bootstrap already exists (`rejoining`).

This module changes no process-wide state. Signals, resource limits, the garbage collector, the
event loop's exception handler and the logging setup are left to the `NodeHost`.
"""

import asyncio
import contextlib
import logging
from collections.abc import Coroutine, Iterator
from contextlib import AbstractContextManager, closing
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec

from quorate.node.node import Node
from quorate.node.service import Service
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeInfo
from quorate.runtime.background import running_tasks
from quorate.runtime.files.data_directory import naming_misplaced_data
from quorate.runtime.process import resident_bytes
from quorate.server.clients.clients import Clients
from quorate.server.clients.connection import PLAIN_TEXT_REFUSAL, ClientProtocol
from quorate.server.clients.spool import SpoolSpace
from quorate.server.config import REAL_ENVIRONMENT, ServerConfig, ServerEnvironment, StartError
from quorate.server.life import healing, rejoining
from quorate.server.life.founding import attend_founding, check_is_new, cluster_to_join
from quorate.server.life.running_node import RunningNode, initialize_store, open_store
from quorate.server.life.stop import StopRequest
from quorate.server.life.upkeep import Upkeep
from quorate.server.peers.queries import inquire_when_needed
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes, handshake_limit
from quorate.server.ports.listening import Listeners, UnixListener, listen
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.disk import Disk
from quorate.storage.errors import DiskFullError, StorageError
from quorate.storage.identity import OrderlyStop, has_identity, load_identity, save_identity
from quorate.storage.store import Store

log = logging.getLogger("quorate")


class NodeHost(Protocol):
    """The parts of the lifecycle that differ between a server and an embedded node."""

    def report_listening(self) -> None:
        """Reports that the node listens and has locked its directory, which it has not read yet."""

    def attached(self, running: RunningNode) -> AbstractContextManager[None]:
        """Returns a context from before the node's first turn until after its last one.

        It is entered again, with a new node and an empty state, after the node was healed or has
        found that it has to rejoin.
        """

    def log_start(self, info: NodeInfo) -> None:
        """Logs that the node is serving, and on which addresses."""


class LifeCycle:
    """Runs one node on the current event loop.

    Raises:
        CertificateError: its files for TLS cannot be used.
    """

    def __init__(
        self,
        config: ServerConfig,
        service: Service,
        host: NodeHost,
        environment: ServerEnvironment = REAL_ENVIRONMENT,
    ) -> None:
        self.stop = StopRequest()
        """Makes `run` return when a stop is requested."""
        self.opened = asyncio.Event()
        """Set once the node listens on its ports and has opened its directory."""
        self.tls = None
        if config.tls is not None:
            self.tls = NodeTls(config.tls, config.node, config.peer_address)
        self._config = config
        self._service = service
        self._host = host
        self._environment = environment
        self._startup_bytes = resident_bytes()

    async def run(self) -> None:
        """Runs the node until `stop` is requested. Everything is closed afterwards.

        Raises:
            ApplyError: the state machine has failed at an entry.
            CannotListenError: the node cannot listen on its addresses. Nothing was written.
            CertificateError: its certificate is for another node or cluster. Nothing was written.
            StartError: its configuration or environment is wrong.
            StorageError: the data directory cannot be used, or failed while the node ran.
                Everything that was acknowledged is durable.
        """
        config = self._config
        with (
            rejoining.fitting_advice(config),
            naming_misplaced_data(Path(config.data_dir), log.warning, may_create=config.may_create),
        ):
            if healing.is_unfinished(config.data_dir):
                healing.begin_again(config, self._environment)
            rejoining.resume_after_crash(config, self._environment)
            while (following := await self._run_once()) is not None:
                self._config = following
                self.stop.forget_failure()

    async def _run_once(self) -> ServerConfig | None:
        """Returns the configuration of the next run; None if there is no next run."""
        config, environment = self._config, self._environment
        try:
            await check_is_new(config, environment, self.tls)
            await self._open_and_serve()
        except rejoining.ClusterExistsError as error:
            if config.rejoins and self.stop.is_signalled:
                return None
            if not rejoining.become_joining(config, environment):
                raise
            return config.joining(error.servers)
        except healing.HealingRequestedError as request:
            if self.stop.is_signalled:
                return None
            if request.adoption is not None:
                healing.begin_adopting(config, environment, request.adoption)
                return config
            healing.begin_again(config, environment)
            settings = msgspec.structs.replace(config.settings, resets_admin=False)
            return msgspec.structs.replace(config.joining(request.servers), settings=settings)
        return None

    # ------------------------------------------------------------------ opening

    async def _open_and_serve(self) -> None:
        config = self._config
        listen_on = partial(listen, has_option=not config.is_embedded)
        with (
            closing(await listen_on(config.client_sockets, kind=config.client_kind)) as clients,
            closing(await listen_on(config.peer_sockets, kind="peer")) as peers,
            _listening_locally(config) as local,
            self._environment.open_disk(config.data_dir, create=config.may_create) as disk,
        ):
            self._host.report_listening()
            if config.may_create and not has_identity(disk):
                cluster_id = config.initialize or await self._cluster_to_join()
                initialize_store(config, disk, self.tls, cluster_id)
            with closing(open_store(config, self._service, disk, self.tls)) as store:
                _log_warnings(config, store)
                with closing(self._new_node(store, clients, peers)) as running:
                    await self._serve(running, clients, local)

    async def _cluster_to_join(self) -> str:
        """Returns the id of the cluster that this node is to join.

        Raises:
            StartError: that cluster refuses the node, or the node was stopped before an answer.
        """
        config = self._config
        cluster_id = await self.stop.run_unless_stopped(cluster_to_join(config, self.tls))
        if cluster_id is None:
            raise StartError(f"stopped before any of {', '.join(config.join)} could be reached")
        return cluster_id

    def _new_node(self, store: Store, clients: Listeners, peers: Listeners) -> RunningNode:
        config = self._config
        return RunningNode(
            config,
            self._service,
            store,
            peers,
            tls=self.tls,
            client_sockets=clients.addresses,
            startup_bytes=self._startup_bytes,
            on_failure=self.stop.fail,
            connect_address=partial(self._environment.connect_address, config.node),
        )

    # ------------------------------------------------------------------ serving

    async def _serve(
        self, running: RunningNode, clients: Listeners, local: UnixListener | None
    ) -> None:
        """Serves until the node has to stop, and then stops it."""
        config, stop, node, driver = self._config, self.stop, running.node, running.driver
        limits = config.settings.limits.at_level(Since.FITTED_MEMORY)
        async with contextlib.AsyncExitStack() as stack:
            upkeep = Upkeep(running)
            stack.push_async_callback(lambda: upkeep.stop_archiving(writes_rest=not stop.failure))
            spools = stack.enter_context(closing(SpoolSpace(config.data_dir, limits, stop.fail)))
            stack.push_async_callback(running.stop)
            stack.enter_context(self._host.attached(running))
            node.overview.include(upkeep)
            with (
                running_tasks(*_member_tasks(running)),
                upkeep.watching(),
                self._accepting_clients(clients, local, driver.clients, spools),
            ):
                running.start()
                self.opened.set()
                self._host.log_start(node.overview.info)
                upkeep.start_archiving()
                if running.store.identity.members:
                    await self._attend_founding(running)
                await stop.wait()
            await stop.finish(driver.leave(), timeout_s=config.settings.stop_timeout_s)
            if running.history is not None and stop.failure is None:
                await stop.finish(running.history.save_last_state(), timeout_s=None)
                await stop.finish(driver.hand_over(), timeout_s=config.settings.stop_timeout_s)
        if stop.failure is not None:
            raise stop.failure
        remember_shutdown(node, running.store.disk)
        log.info("node %d has stopped", config.node)

    @contextlib.contextmanager
    def _accepting_clients(
        self, listeners: Listeners, local: UnixListener | None, clients: Clients, spools: SpoolSpace
    ) -> Iterator[None]:
        """Accepts clients, or an embedded node's operators, until the context exits.

        Accepted connections stay open afterwards.
        """
        config, tls = self._config, self.tls
        most = config.settings.limits.at_level(Since.FITTED_MEMORY).max_connections
        new_protocol = partial(ClientProtocol, clients, spools)
        handshakes: Handshakes | None = None

        def free_places() -> int:
            return most - clients.count

        def new_local_protocol() -> ClientProtocol:
            if handshakes is not None:
                handshakes.drop_excess()  # they may use the file descriptors of absent clients
            return new_protocol()

        with contextlib.ExitStack() as stack:
            stack.callback(listeners.close)
            if local is not None:  # always in plain text: its data never leaves the machine
                stack.callback(local.close)
                local.accept(new_local_protocol, free_places)
            if tls is None:
                listeners.accept(new_protocol, free_places)
            else:
                handshakes = Handshakes(
                    tls.from_clients,
                    new_protocol,
                    plain_refusal=None if tls.accepts_plain_text else PLAIN_TEXT_REFUSAL,
                    limit=handshake_limit(),
                    log=ConnectionLog("client"),
                    # An embedded node has not reserved file descriptors for its clients.
                    spare_places=lambda: 0 if config.is_embedded else free_places(),
                    on_established=tls.end_when_distrusted,
                )
                stack.callback(handshakes.close)
                listeners.accept(handshakes.new_protocol, handshakes.free_places)
            yield

    async def _attend_founding(self, running: RunningNode) -> None:
        """Waits until the node has data; stops it if the cluster exists without it."""
        try:
            await self.stop.run_unless_stopped(attend_founding(running))
        except (StartError, StorageError) as error:
            self.stop.fail(error)


def remember_shutdown(node: Node, disk: Disk) -> None:
    """Records a clean shutdown, and the last entry that the node may have executed.

    Later entries were never executed, so the node may report a failure in them after a restart.
    """
    guard, state = node.replica.guard, node.state
    if guard is None or node.version is None:
        return
    is_in_entry = state.is_entry_open and not node.replica.tasks.lacks_state
    index = max(guard.replays_to, state.last_applied + is_in_entry)
    if index < node.raft.last_index:
        identity = load_identity(disk)
        stop = OrderlyStop(identity.boot, index)
        with contextlib.suppress(DiskFullError):  # the next start then assumes a crash
            save_identity(disk, msgspec.structs.replace(identity, stop=stop))


def _member_tasks(running: RunningNode) -> list[Coroutine[None, None, None]]:
    """Returns the background tasks. In most of them, the node is a client of other members."""
    config, links, identity = running.config, running.links, running.store.identity

    def servers() -> list[str]:
        return sorted({*config.join, *running.other_servers()} - {config.client_address})

    tasks = [] if running.history is None else [running.history.run()]
    if running.tls is not None and config.client_address:
        if not running.node.raft.configuration.members:
            links.has_unknown_host.set()  # ask now, or the leader's link would be refused
        tasks.append(inquire_when_needed(links, identity.cluster_id, servers, running.access))
    if rejoining.needs_admission(running):
        tasks.append(rejoining.request_admission(running))
    return tasks


def _log_warnings(config: ServerConfig, store: Store) -> None:
    """Logs unprotected ports, and repairs of the data directory."""
    if config.exposure:
        log.warning("%s: %s", "insecure" if config.is_embedded else "--insecure", config.exposure)
    for warning in store.warnings:
        log.warning(warning)


@contextlib.contextmanager
def _listening_locally(config: ServerConfig) -> Iterator[UnixListener | None]:
    """Listens on the node's Unix socket, if it has one."""
    if config.unix_socket is None:
        yield None
    else:
        with closing(UnixListener(config.unix_socket)) as listener:
            yield listener
