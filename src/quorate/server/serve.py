"""A server: a process of its own around a node, with signals, limits and the web console."""

import asyncio
import contextlib
import logging
from collections.abc import Iterator

import msgspec
import uvloop

from quorate.kv.lua.self_check import check_lua
from quorate.node.service import TABLE
from quorate.protocol.status import NodeInfo
from quorate.server.config import ServerConfig
from quorate.server.environment import ServerEnvironment
from quorate.server.life.cycle import LifeCycle
from quorate.server.process.defragmentation import Defragmenter
from quorate.server.process.memory_limit import MemoryLimit
from quorate.server.process.memory_tuning import (
    limited_garbage_collection,
)
from quorate.server.process.open_files import fit_open_files
from quorate.server.process.signals import handle_signals
from quorate.server.process.start_log import log_address_advice, log_start
from quorate.server.running_node import RunningNode
from quorate.server.tasks import running_tasks
from quorate.server.web.port import serving_http
from quorate.server.web.site import Site

log = logging.getLogger("quorate")


def run_server(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Runs a server until SIGTERM or SIGINT.

    Raises:
        LuaDiffersError: scripts would give other results here. Nothing was written.
        Exception: see `LifeCycle.run`.
    """
    check_lua()
    settings = fit_open_files(
        config.settings, tls_ports=0 if config.tls is None else 2, has_http=bool(config.listen_http)
    )
    config = msgspec.structs.replace(config, settings=settings)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_Server(config, environment).run())


class _Server:
    """The `NodeHost` of a node that has its process to itself."""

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
        # First, so that a node which waits for its cluster answers health checks.
        async with serving_http(config.listen_http, self._site.answer, tls, host=host):
            await life.run()

    @contextlib.contextmanager
    def attached(self, running: RunningNode) -> Iterator[None]:
        stop = self._life.stop
        log_address_advice(running.config, running.node.status())
        asyncio.get_running_loop().set_exception_handler(stop.handle_loop_error)
        with (
            limited_garbage_collection(),
            running_tasks(self._memory.follow(running), Defragmenter(running.node).watch()),
            self._site.serving(running, stop),
        ):
            yield

    def log_start(self, info: NodeInfo) -> None:
        log_start(self._config, info)
