"""The process of a proxy: its listeners, signals, log and HTTP port.

SIGTERM often reaches an application and its proxy together, and a stopping application still needs
its store. So the proxy stops in stages:

1. It *drains*: it hands out no more jobs, and serves everything else, also on new connections. That
   ends when its clients have left, at the drain timeout, or when a new proxy takes over its
   addresses (`succession`).
2. It *finishes*: it closes its listeners, and disconnects each client once that client's pipeline
   is answered.
3. If finishing takes too long, as in an outage, the proxy answers the remaining commands with
   errors.

Ctrl-C skips draining. A second signal also skips draining, and shortens the time for finishing.

If systemd holds the proxy's sockets (`held_sockets`), SIGINT announces a restart. The proxy then
leaves new connections to its successor, and drains only for a moment.
"""

import asyncio
import contextlib
import enum
import gc
import logging
import math
import random
import resource
import signal
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus

import msgspec
import uvloop

from quorate.client.connection.access import Access
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.interface import Core
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.outages import OutageWatch
from quorate.client.drivers.event_loop import FixedLoopDriver
from quorate.client.drivers.notices import log_outages
from quorate.node.monitoring.metrics import family_lines
from quorate.protocol.addresses import DEFAULT_PORT
from quorate.proxy.certificates import Certificates, CertifiedDialer, TlsFiles
from quorate.proxy.client_socket import ProxySocket
from quorate.proxy.core.links.shared import MAX_POOLED_LINKS, ReplyMeter
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.watch import CHECK_PERIOD_US
from quorate.proxy.held_sockets import HeldSockets
from quorate.proxy.journal_files import JournalFiles, default_directory
from quorate.proxy.succession import ask_predecessors
from quorate.runtime.background import report_failure
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.ports.listening import (
    CannotListenError,
    UnixListener,
    UnixSocketSettings,
    listen,
)
from quorate.server.ports.reachability import resolved
from quorate.server.process.signals import handle_signals, notify_systemd
from quorate.server.web.http_connection import HttpError, HttpRequest, HttpResponse, text_response
from quorate.server.web.port import serving_http

DRAIN_TIMEOUT_S = 28.0
"""Longer than Sidekiq's 25 s for finishing jobs, and shorter than most process managers' 30 s."""
RECONNECT_WAIT_S = 1.0
"""How long a draining proxy without clients waits for an application to connect again."""
SUCCESSOR_WAIT_S = 1.0
"""Time for a successor to listen, and for workers to record the last jobs that they have taken."""
RESTART_DRAIN_S = 0.5
"""Time for workers to record the last jobs that they have taken. No jobs run meanwhile."""
FINISH_TIMEOUT_S = 20.0
HURRIED_FINISH_S = 1.0
LAST_REPLIES_S = 0.5
MAX_LAST_REPLIES_S = 10.0
"""The limit while a client keeps reading its errors. It would resend an unanswered pipeline."""
LAST_RETURNS_S = 2.0
"""Time to return the jobs of clients that have not read their replies."""
STALLED_US = 150_000
"""With a held socket, a client that is silent for this long does not delay the proxy's exit."""
MAX_WARNINGS_PER_MINUTE = 20
_FILES_PER_CLIENT = 4  # its socket, and its own link with a probe and a hedged connection
_OTHER_FILES = 4 * MAX_POOLED_LINKS
_STOP_CHECK_S = 0.02

log = logging.getLogger("quorate")


class ProxyConfig(msgspec.Struct, frozen=True, kw_only=True):
    servers: tuple[str, ...]
    access: Access
    tls_files: TlsFiles
    listen: tuple[str, ...]
    listen_http: tuple[str, ...]
    unix_socket: UnixSocketSettings | None
    held: HeldSockets
    drain_timeout_s: float
    settings: ProxySettings

    @property
    def client_addresses(self) -> tuple[str, ...]:
        """All TCP addresses on which clients are served. Configured ones may have host names."""
        return tuple(dict.fromkeys(self.listen + self.held.addresses))


def run_proxy(config: ProxyConfig) -> bool:
    """Runs until SIGTERM or SIGINT. Returns whether it knows the outcome of every write.

    Raises:
        CannotListenError: an address cannot be used.
    """
    gc.freeze()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_serve(config))


async def _serve(config: ProxyConfig) -> bool:
    paths = [] if config.unix_socket is None else [config.unix_socket.path]
    addresses = [*await resolved(config.client_addresses), *config.held.paths, *paths]
    # The core starts timers, so it needs a running loop.
    return await _ProxyServer(config, addresses).run()


class _Stage(enum.Enum):
    SERVING = enum.auto()
    DRAINING = enum.auto()
    FINISHING = enum.auto()


class _ProxyServer:
    """The `ProxyHost` with real sockets."""

    now = staticmethod(monotonic_us)

    def __init__(self, config: ProxyConfig, addresses: list[str]) -> None:
        self._config = config
        outages = OutageWatch(port_example=f"--servers 127.0.0.1:{DEFAULT_PORT}")
        self._cluster = KnownCluster(config.servers, outages=outages, read_date_ms=wall_clock_ms)
        profile = Profile(config.access.login)
        route = Route(self._cluster, ClusterPin(), profile=profile, follows_leader=True)
        self._certificates = Certificates(config.access.tls, config.tls_files)
        self._dialer = CertifiedDialer(self._certificates, route.settings.connect_timeout_us)
        settings = _fit_open_files(config.settings)
        journals = JournalFiles(default_directory(), addresses, self.warn)
        self._proxy = RedisProxy(self, route, random.SystemRandom(), settings, journals)
        self._client_listeners = contextlib.ExitStack()
        self._http_listeners = contextlib.ExitStack()
        self._stage = _Stage.SERVING
        self._stage_ends_at = math.inf
        self._signals = 0
        self._signalled = asyncio.Event()
        self._warnings = 0

    async def run(self) -> bool:
        config = self._config
        handle_signals(
            partial(self._stop, config.drain_timeout_s), log.info, self._certificates.reload
        )
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, self._interrupt)
        async with contextlib.AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(await self._listen())
            except CannotListenError:
                unix_path = None if config.unix_socket is None else config.unix_socket.path
                if not await ask_predecessors(config.client_addresses, unix_path):
                    raise
                await stack.enter_async_context(await self._listen())
            notify_systemd("running")
            self._watch()
            following = asyncio.create_task(self._certificates.follow())
            following.add_done_callback(report_failure)
            stack.callback(following.cancel)
            self._proxy.check_cluster(lambda problem: self.warn(problem) if problem else None)
            await self._signalled.wait()
            if self._stage is _Stage.DRAINING:
                await self._drain()
            return await self._finish()

    def _watch(self) -> None:
        self.call_later(CHECK_PERIOD_US, self._watch)
        self._proxy.watch.check()
        log_outages(self._cluster.outages)

    async def _listen(self) -> contextlib.AsyncExitStack:
        """Listens on all addresses or on none. Returns a stack that closes the listeners."""
        config, held = self._config, self._config.held
        new_socket = partial(ProxySocket, self._proxy, self._release_addresses)
        async with contextlib.AsyncExitStack() as stack:
            stack.enter_context(self._client_listeners)
            listeners = await listen(
                config.listen, kind="proxy's", given_by="--listen", held=held.tcp
            )
            self._client_listeners.callback(listeners.close)
            addresses, unix = [*held.addresses, *held.paths, *listeners.addresses], None
            if config.unix_socket is not None and not held.has_path(config.unix_socket.path):
                unix = UnixListener(config.unix_socket)
                self._client_listeners.callback(unix.close)
                addresses.append(config.unix_socket.path)
            http = serving_http(config.listen_http, self._answer, None, subject="/metrics")
            self._http_listeners.callback((await stack.enter_async_context(http)).close)
            if unix is not None:
                unix.accept(new_socket, self._proxy.free_places)
            listeners.accept(new_socket, self._proxy.free_places)
            self._client_listeners.callback(held.close)  # only now: a second attempt needs them
            held.accept(new_socket, self._proxy.free_places)
            servers = ",".join(config.servers)
            log.info("the proxy for %s serves clients on %s", servers, ", ".join(addresses))
            return stack.pop_all()

    # ------------------------------------------------------------------ stopping

    def _interrupt(self) -> None:
        if self._config.held.sockets and self._stage is _Stage.SERVING:
            self._client_listeners.close()
            self._stop(min(RESTART_DRAIN_S, self._config.drain_timeout_s))
        else:
            self._stop(0)

    def _stop(self, drain_s: float) -> None:
        if self._stage is not _Stage.SERVING:
            if self._stage is _Stage.DRAINING:
                self._begin_finishing()
            self._stage_ends_at = min(self._stage_ends_at, _seconds() + HURRIED_FINISH_S)
        elif drain_s:
            self._stage, self._stage_ends_at = _Stage.DRAINING, _seconds() + drain_s
        else:
            self._begin_finishing()
        self._signals += 1
        self._signalled.set()

    def _begin_finishing(self) -> None:
        self._stage, self._stage_ends_at = _Stage.FINISHING, _seconds() + FINISH_TIMEOUT_S

    def _release_addresses(self) -> bool:
        if self._stage is not _Stage.DRAINING:
            return False
        log.info("a new proxy is taking over the addresses")
        self._client_listeners.close()
        self._http_listeners.close()
        self._stage_ends_at = min(self._stage_ends_at, _seconds() + SUCCESSOR_WAIT_S)
        return True

    async def _drain(self) -> None:
        log.info(
            "stopping when the clients have left, in %g s at the latest. Until then, blocking "
            "commands take no elements. A second signal stops at once",
            round(self._stage_ends_at - _seconds(), 1),
        )
        self._proxy.drain()
        used_at = _seconds()
        while self._stage is _Stage.DRAINING:
            now = _seconds()
            used_at = now if self._proxy.has_clients else used_at
            if now >= min(self._stage_ends_at, used_at + RECONNECT_WAIT_S):
                self._begin_finishing()
            else:
                await asyncio.sleep(_STOP_CHECK_S)

    async def _finish(self) -> bool:
        proxy = self._proxy
        self._client_listeners.close()
        self._http_listeners.close()
        log.info("stopping after answering the pending commands")
        proxy.stop()
        if self._config.held.sockets:  # all other clients wait until this proxy has exited
            self._disconnect_stalled()
        await self._repeat_until_idle(proxy.stop)
        await self._give_up()
        has_doubts = proxy.has_doubts
        if proxy.has_clients:
            self._stage_ends_at = _seconds() + (
                LAST_REPLIES_S if self._signals > 1 else LAST_RETURNS_S
            )
            await self._repeat_until_idle(proxy.disconnect_all)
            has_doubts |= proxy.has_doubts
        proxy.close()
        log_outages(self._cluster.outages)
        await asyncio.sleep(_STOP_CHECK_S)  # the links end their sessions
        return not has_doubts

    def _disconnect_stalled(self) -> None:
        self._proxy.disconnect_stalled()
        self.call_later(STALLED_US, self._disconnect_stalled)

    async def _give_up(self) -> None:
        proxy, latest = self._proxy, _seconds() + MAX_LAST_REPLIES_S
        while True:
            progress, self._stage_ends_at = proxy.progress, _seconds() + LAST_REPLIES_S
            await self._repeat_until_idle(proxy.give_up)
            if self._signals > 1 or proxy.progress == progress or _seconds() >= latest:
                return

    async def _repeat_until_idle(self, action: Callable[[], None]) -> None:
        while not self._proxy.is_idle and _seconds() < self._stage_ends_at:
            action()
            await asyncio.sleep(_STOP_CHECK_S)

    # ------------------------------------------------------------------ the host of the core

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(delay_us / 1e6, action)

    def drive[CoreT: Core](
        self, new_core: Callable[[], CoreT], meter: ReplyMeter
    ) -> FixedLoopDriver[CoreT]:
        driver = FixedLoopDriver(
            new_core, self._dialer.with_parser(meter.new_parser), self._cluster
        )
        driver.on_turn = meter.end_turn
        return driver

    def warn(self, text: str) -> None:
        if not self._warnings:
            self.call_later(60_000_000, self._end_minute)
        self._warnings += 1
        if self._warnings <= MAX_WARNINGS_PER_MINUTE:
            log.warning("%s", text)

    def _end_minute(self) -> None:
        if (omitted := self._warnings - MAX_WARNINGS_PER_MINUTE) > 0:
            log.warning("%d more warnings in the last minute were not logged", omitted)
        self._warnings = 0

    # ------------------------------------------------------------------ HTTP

    async def _answer(self, request: HttpRequest, _resources: object) -> HttpResponse:
        if request.method not in {"GET", "HEAD", "OPTIONS"}:
            allowed = (("Allow", "GET, HEAD, OPTIONS"),)
            raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, "use GET", allowed)
        match request.path:
            case "/livez":
                return text_response("alive")
            case "/readyz" if self._stage is not _Stage.SERVING:
                raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the proxy is stopping")
            case "/readyz":
                problems: asyncio.Queue[str] = asyncio.Queue()
                self._proxy.check_cluster(problems.put_nowait)
                if problem := await problems.get():
                    raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, problem)
                return text_response("ready")
            case "/metrics":
                name, seconds = "process_cpu_seconds_total", time.process_time()
                own = family_lines(name, "counter", "CPU time of the process.", (), seconds)
                text = self._proxy.describe_metrics() + "\n".join(own) + "\n"
                return HttpResponse(text.encode(), "text/plain; version=0.0.4; charset=utf-8")
        text = "there is no such path: use /livez, /readyz or /metrics"
        raise HttpError(HTTPStatus.NOT_FOUND, text)


def _seconds() -> float:
    return asyncio.get_running_loop().time()


def _fit_open_files(settings: ProxySettings) -> ProxySettings:
    """Raises the open file limit, or else lowers the client limit.

    Some file descriptors must stay free, because a failover needs new sockets.
    """
    wanted = _FILES_PER_CLIENT * settings.max_connections + _OTHER_FILES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return settings
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    if allowed == wanted:
        return settings
    most = max(allowed - _OTHER_FILES, allowed // 2) // _FILES_PER_CLIENT
    most = min(most, settings.max_connections)
    log.warning("at most %d clients may connect: `ulimit -Hn` allows %d files", most, allowed)
    return msgspec.structs.replace(settings, max_connections=most)
