"""Runs a node as a standalone server process (`quorate serve`).

`life.cycle` runs the node itself. This module adds signal handling, resource limits, memory tuning
and the HTTP port with the web console.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterator

import msgspec
import uvloop

from quorate.compilation import IS_COMPILED, advice_on_speed
from quorate.kv.lua.native.loading import REASON_FOR_NO_NATIVE
from quorate.kv.lua.self_check import check_lua
from quorate.node.findings.cluster import is_hidden_from_peers, ports_of, unreachable_reason
from quorate.node.findings.limits import should_be_compiled
from quorate.node.memory_plan import MemoryPlan
from quorate.node.service import TABLE
from quorate.protocol.status import NodeInfo, NodeStatus
from quorate.runtime.background import running_tasks
from quorate.server.config import ServerConfig, ServerEnvironment
from quorate.server.life.cycle import LifeCycle
from quorate.server.life.running_node import RunningNode
from quorate.server.process.defragmentation import Defragmenter
from quorate.server.process.limits import MemoryLimit, fit_open_files
from quorate.server.process.memory_tuning import limited_garbage_collection
from quorate.server.process.signals import handle_signals, notify_systemd
from quorate.server.start_checks import check_no_data_left_behind, unserved_addresses
from quorate.server.web.port import serving_http
from quorate.server.web.site import Site
from quorate.wire.resp_limits import MIB

log = logging.getLogger("quorate")


def run_server(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Runs a server until SIGTERM or SIGINT.

    Raises:
        LuaDiffersError: scripts would give other results here. Nothing was written.
        Exception: see `LifeCycle.run`.
    """
    check_lua()
    check_no_data_left_behind(config)
    settings = fit_open_files(
        config.settings, tls_ports=0 if config.tls is None else 2, has_http=bool(config.listen_http)
    )
    config = msgspec.structs.replace(config, settings=settings)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_Server(config, environment).run())


class _Server:
    """The `NodeHost` for a node that owns its process."""

    def __init__(self, config: ServerConfig, environment: ServerEnvironment) -> None:
        self._config = config
        self._life = LifeCycle(config, TABLE, self, environment)
        self._memory = MemoryLimit(config, environment.read_cgroup_limit)
        own_addresses = (config.client_address, config.peer_address, *config.listen_http)
        self._site = Site(self._life.tls, own_addresses)

    async def run(self) -> None:
        config, life, tls = self._config, self._life, self._life.tls
        handle_signals(life.stop.signal, log.info, None if tls is None else tls.reload)
        host = config.client_address.rpartition(":")[0]
        # Start HTTP first, so that health checks work while the node waits for its cluster.
        async with serving_http(config.listen_http, self._site.answer, tls, host=host):
            await life.run()

    def report_listening(self) -> None:
        notify_systemd("opening the data")  # `deploy/systemd/apply` waits for the next status

    @contextlib.contextmanager
    def attached(self, running: RunningNode) -> Iterator[None]:
        stop = self._life.stop
        _log_address_advice(running.config, running.node.status())
        asyncio.get_running_loop().set_exception_handler(stop.handle_loop_error)
        with (
            limited_garbage_collection(),
            running_tasks(self._memory.follow(running), Defragmenter(running.node).watch()),
            running_tasks(_log_unserved_addresses(running.config)),
            self._site.serving(running, stop),
        ):
            yield

    def log_start(self, info: NodeInfo) -> None:
        """Logs that the node is serving, with its addresses and memory limit."""
        config, memory = self._config, self._config.memory
        notify_systemd("running")
        log.info(
            "node %d of cluster %s serves clients on %s and peers on %s",
            config.node,
            info.cluster_id,
            info.client_address,
            info.peer_address,
        )
        if (info.client_sockets, info.peer_sockets) != (
            (info.client_address,),
            (info.peer_address,),
        ):
            listening = (", ".join(info.client_sockets), ", ".join(info.peer_sockets))
            log.info("listening on %s for clients and on %s for peers", *listening)
        if info.unix_socket:
            log.info("also serving clients on the Unix socket %s, without TLS", info.unix_socket)
        if info.tls_mode != "off":
            log.info("TLS is enabled in `%s` mode", info.tls_mode)
        if memory.size:
            log.info(
                "this node may use %d MiB of memory (%s), which is enough for a maxmemory of %dmb "
                "at the latest feature level",
                memory.size // MIB,
                memory.source,
                MemoryPlan(memory.size).max_memory // MIB,
            )
        slow = advice_on_speed()
        if should_be_compiled(info):
            log.warning(slow.pop(0))
        for line in slow:
            log.info(line)
        if IS_COMPILED and REASON_FOR_NO_NATIVE:  # an interpreted node logged its reason above
            log.info("scripts run more slowly without the C extension: %s", REASON_FOR_NO_NATIVE)


async def _log_unserved_addresses(config: ServerConfig) -> None:
    for warning in await unserved_addresses(config, trusts_listeners=True):
        log.warning(warning)


def _log_address_advice(config: ServerConfig, status: NodeStatus) -> None:
    """Logs what the operator has to do so that other nodes can reach this one."""
    is_member = any(member.id == config.node for member in status.members)
    if not is_member and not config.rejoins:
        log.info(
            "this node is not a member of the cluster yet, as far as it knows: `quorate member add "
            "%s` makes it one, or `quorate member rejoin %s` if that member has lost its data",
            config.client_address,
            config.client_address,
        )
    if status.has_listen_options or (is_member and is_hidden_from_peers(status)):
        return  # the finding `address-unreachable` reports it
    if advice := unreachable_reason(config.node, ports_of(status), config.known_addresses):
        log.warning("%s; %s", advice.cause, advice.action)
