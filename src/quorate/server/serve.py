"""A server process from its start to its end: ports, data directory and signals around a node."""

import asyncio
import contextlib
import logging
import math
import os
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, closing
from functools import partial
from importlib.metadata import version

import msgspec
import uvloop

from quorate.compilation import BUILD
from quorate.kv.lua.self_check import check_lua
from quorate.node.service import TABLE
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeInfo
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.runtime.files.free_space import FreeSpace
from quorate.server.clock_exchange import reading_clocks
from quorate.server.config import ServerConfig
from quorate.server.driver import Driver
from quorate.server.errors import ClusterExistsError, HealingOrderedError, StartError
from quorate.server.founding import (
    PATIENCE_S,
    Inquiry,
    attend_founding,
    check_is_new,
    cluster_to_join,
)
from quorate.server.ports.client_protocol import PLAIN_TEXT_REFUSAL, ClientProtocol
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes
from quorate.server.ports.listening import Listeners, listen
from quorate.server.ports.member_inquiry import inquire_when_needed
from quorate.server.ports.node_tls import NodeTls
from quorate.server.ports.spool import SpoolSpace
from quorate.server.ports.unix_socket import UnixListener
from quorate.server.process.environment import ServerEnvironment
from quorate.server.process.finding_log import logging_findings
from quorate.server.process.memory import peak_resident_bytes, resident_bytes
from quorate.server.process.setup import (
    fit_open_files,
    handle_signals,
    handshake_limit,
    limit_garbage_collection,
    reuse_memory_of_large_values,
    running_tasks,
)
from quorate.server.process.stop import StopRequest
from quorate.server.process.usage import find_platform, processor_times
from quorate.server.running_node import RunningNode, initialize_store, open_store
from quorate.server.start_log import log_address_advice, log_start, log_warnings
from quorate.server.upkeep import Upkeep
from quorate.server.web.port import serving_http
from quorate.server.web.site import Site
from quorate.storage.errors import StorageError
from quorate.storage.identity import has_identity
from quorate.storage.store import Store

log = logging.getLogger("quorate")


def run_server(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Runs a server until SIGTERM or SIGINT.

    Raises:
        CannotListenError: it cannot listen on its addresses. Nothing was written.
        CertificateError: its files for TLS cannot be used. Nothing was written.
        HealingOrderedError: an operator has ordered the node to restart without data.
        LuaDiffersError: scripts would give other results here. Nothing was written.
        StartError: its configuration or environment is wrong. Nothing was written.
        StorageError: the data directory cannot be used, or failed while the server ran. Everything
            that was acknowledged is durable.
    """
    check_lua()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_Server(config, environment).run())


class _Server:
    """One run of a server."""

    def __init__(self, config: ServerConfig, environment: ServerEnvironment) -> None:
        self._config = config
        self._environment = environment
        self._stop = StopRequest()
        self._startup_bytes = resident_bytes()
        self._tls = None
        if config.tls is not None:
            self._tls = NodeTls(config.tls, config.node, config.peer_address)
        self._access = partial(config.access, self._tls)
        own_addresses = (config.client_address, config.peer_address, *config.listen_http)
        self._site = Site(self._tls, own_addresses)

    async def run(self) -> None:
        config, tls, stop = self._config, self._tls, self._stop
        handle_signals(stop.signal, log.info, None if tls is None else tls.reload)
        try:
            host = config.client_address.rpartition(":")[0]
            # First, so that a node which waits for its cluster answers health checks.
            async with serving_http(config.listen_http, self._site.answer, tls, host=host):
                await check_is_new(config, self._environment, self._access)
                await self._open_and_serve()
        except ClusterExistsError:
            if not (config.rejoins and stop.is_signalled):  # or the caller would start again
                raise
        except HealingOrderedError:
            if not stop.is_signalled:
                raise

    async def _open_and_serve(self) -> None:
        config = self._config
        client_addresses = config.listen_client or (config.client_address,)
        peer_addresses = config.listen_peer or (config.peer_address,)
        may_create = config.initialize is not None or bool(config.join)
        with (
            closing(await listen(client_addresses, kind="client")) as clients,
            closing(await listen(peer_addresses, kind="peer")) as peers,
            _unix_listener(config) as local,
            self._environment.open_disk(config.data_dir, create=may_create) as disk,
        ):
            if may_create and not has_identity(disk):
                cluster_id = config.initialize or await self._cluster_to_join()
                initialize_store(config, disk, self._tls, cluster_id)
            with closing(open_store(config, disk, self._tls)) as store:
                asyncio.get_running_loop().set_exception_handler(self._stop.handle_loop_error)
                log_warnings(config, store)
                with closing(self._new_node(store, clients, peers)) as running:
                    await self._serve(running, clients, local)

    async def _cluster_to_join(self) -> str:
        """Returns the id of the cluster that this node is to join.

        Raises:
            StartError: that cluster refuses the server, or the server was stopped before an answer.
        """
        config = self._config
        asking = cluster_to_join(config.join, config.node, config.client_address, self._access)
        cluster_id = await self._stop.run_unless_stopped(asking)
        if cluster_id is None:
            raise StartError(f"stopped before any of {', '.join(config.join)} could be reached")
        return cluster_id

    def _new_node(self, store: Store, clients: Listeners, peers: Listeners) -> RunningNode:
        config, tls = self._config, self._tls
        settings = fit_open_files(
            config.settings, tls_ports=0 if tls is None else 2, has_http=bool(config.listen_http)
        )
        process = NodeInfo(
            pid=os.getpid(),
            version=version("quorate"),
            build=BUILD,
            client_sockets=clients.addresses,
            unix_socket="" if config.unix_socket is None else config.unix_socket.path,
            read_monotonic_us=monotonic_us,
            read_wall_clock_ms=wall_clock_ms,
            measure_memory=resident_bytes,
            measure_free_space=FreeSpace(config.data_dir).read,
            measure_peak_memory=peak_resident_bytes,
            measure_processor_times=processor_times,
            platform=find_platform(config.config_file),
            startup_bytes=self._startup_bytes,
        )
        return RunningNode(
            msgspec.structs.replace(config, settings=settings),
            TABLE,
            store,
            peers,
            tls=tls,
            process=process,
            on_failure=self._stop.fail,
            connect_address=partial(self._environment.connect_address, config.node),
        )

    async def _serve(
        self, running: RunningNode, clients: Listeners, local: UnixListener | None
    ) -> None:
        """Serves until the server has to stop, and then stops the node."""
        config, stop, node = self._config, self._stop, running.node
        log_address_advice(config, node.status())
        upkeep = Upkeep(running)
        node.overview.include(upkeep)
        spools = SpoolSpace(
            config.data_dir, config.settings.limits.at_level(Since.FITTED_MEMORY), stop.fail
        )
        limit_garbage_collection()
        if config.settings.levels.highest > 1:
            reuse_memory_of_large_values(config.memory.size)
        with (
            self._inquiring_for_members(running),
            reading_clocks(node, running.links),
            upkeep.files.running(),
            logging_findings(node),
            self._site.serving(running),
        ):
            async with _accepting_clients(clients, local, self._tls, running.driver, spools):
                await running.start()
                log_start(config, node.overview.info)
                upkeep.start_archiving()
                if running.store.identity.members:
                    await self._attend_founding(running)
                await stop.wait()
        await stop.finish(running.driver.leave(), timeout_s=config.settings.stop_timeout_s)
        await running.stop()
        spools.close()
        await upkeep.stop_archiving(writes_rest=stop.failure is None)
        if stop.failure is not None:
            raise stop.failure
        log.info("node %d has stopped", config.node)

    def _inquiring_for_members(self, running: RunningNode) -> AbstractContextManager[None]:
        """Refreshes the list of members against which the certificates of peers are checked."""
        if self._tls is None:
            return contextlib.nullcontext()
        config, links, raft = self._config, running.links, running.node.raft

        def servers() -> list[str]:
            return sorted({*config.join, *running.other_servers()} - {config.client_address})

        if not raft.configuration.members:
            links.has_unknown_host.set()  # ask now, or the leader's link would be refused
        cluster_id = running.store.identity.cluster_id
        return running_tasks(inquire_when_needed(links, cluster_id, servers, self._access))

    async def _attend_founding(self, running: RunningNode) -> None:
        """Waits until the node has data; stops the server if the cluster exists without it."""
        identity = running.store.identity
        inquiry = Inquiry(
            identity.cluster_id,
            identity.node,
            identity.members,
            data_id=identity.data_id,
            access=self._access,
        )
        patience_s = math.inf if self._config.rejoins else PATIENCE_S
        try:
            await self._stop.run_unless_stopped(
                attend_founding(running, patience_s=patience_s, inquiry=inquiry)
            )
        except (StartError, StorageError) as error:
            self._stop.fail(error)


def _unix_listener(config: ServerConfig) -> AbstractContextManager[UnixListener | None]:
    settings = config.unix_socket
    return contextlib.nullcontext() if settings is None else closing(UnixListener(settings))


@contextlib.asynccontextmanager
async def _accepting_clients(
    listeners: Listeners,
    local: UnixListener | None,
    tls: NodeTls | None,
    driver: Driver,
    spools: SpoolSpace,
) -> AsyncIterator[None]:
    new_protocol = partial(ClientProtocol, driver.clients, spools)
    with contextlib.ExitStack() as stack:
        stack.callback(listeners.close)
        if local is not None:  # always in plain text: its data never leaves the machine
            stack.callback(local.close)
            await local.accept(new_protocol)
        if tls is None:
            await listeners.accept(new_protocol)
        else:
            handshakes = Handshakes(
                tls.from_clients,
                new_protocol,
                plain_refusal=None if tls.accepts_plain_text else PLAIN_TEXT_REFUSAL,
                limit=handshake_limit(),
                log=ConnectionLog("client"),
            )
            stack.callback(handshakes.close)
            await listeners.accept(handshakes.new_protocol)
        yield
