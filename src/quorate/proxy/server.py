"""The process of a proxy: its sockets, signals, log and HTTP port."""

import asyncio
import contextlib
import gc
import logging
import random
import resource
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import cast

import msgspec
import uvloop

from quorate.client.connection.access import Access
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.dialer import Dialer
from quorate.node.monitoring.metrics import family_lines
from quorate.protocol.addresses import unix_address
from quorate.proxy.core.links import MAX_POOLED_LINKS, CoreT, ReplyMeter
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.runtime.clock import monotonic_us
from quorate.server.clients.connection import LINGER_S
from quorate.server.ports.listening import UnixListener, UnixSocketSettings, listen, shown_address
from quorate.server.process.signals import handle_signals
from quorate.server.web.http_connection import HttpError, HttpRequest, HttpResponse, text_response
from quorate.server.web.port import serving_http

STOP_TIMEOUT_S = 20.0
"""Below the 30 s after which Kubernetes kills a process."""
MAX_WARNINGS_PER_MINUTE = 20
_FILES_PER_CLIENT = 4  # its socket and its own link, which in a failover has a probe and a rival
_OTHER_FILES = 4 * MAX_POOLED_LINKS
_STOP_CHECK_S = 0.02
_PIECE_BYTES = 128 * 1024  # above the 64 KiB from which a transport calls `resume_writing` later

log = logging.getLogger("quorate")


class ProxyConfig(msgspec.Struct, frozen=True, kw_only=True):
    servers: tuple[str, ...]
    access: Access
    listen: tuple[str, ...]
    listen_http: tuple[str, ...]
    unix_socket: UnixSocketSettings | None
    settings: ProxySettings


def run_proxy(config: ProxyConfig) -> bool:
    """Runs until SIGTERM or SIGINT; returns whether it has finished all that it had begun.

    Raises:
        CannotListenError: an address cannot be used.
    """
    gc.freeze()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_ProxyServer(config).run())


class _ProxyServer:
    """The `ProxyHost` with real sockets."""

    now = staticmethod(monotonic_us)

    def __init__(self, config: ProxyConfig) -> None:
        self._config = config
        self._cluster = KnownCluster(config.servers)
        profile = Profile(config.access.login)
        route = Route(self._cluster, ClusterPin(), profile=profile, follows_leader=True)
        self._dialer = Dialer(config.access.tls, route.settings.connect_timeout_us)
        settings = _fit_open_files(config.settings)
        self._proxy = RedisProxy(self, route, random.SystemRandom(), settings)
        self._stopping = asyncio.Event()
        self._stop_by = 0.0
        self._warnings = 0

    async def run(self) -> bool:
        config, proxy, loop = self._config, self._proxy, asyncio.get_running_loop()
        handle_signals(self._stop, log.info)
        async with serving_http(config.listen_http, self._answer, None, subject="/metrics"):
            with contextlib.ExitStack() as stack:
                listeners = await listen(config.listen, kind="proxy's", has_option=False)
                stack.callback(listeners.close)
                addresses = list(listeners.addresses)
                if config.unix_socket is not None:
                    unix = stack.enter_context(contextlib.closing(UnixListener(config.unix_socket)))
                    await unix.accept(partial(_ProxySocket, proxy))
                    addresses.append(config.unix_socket.path)
                await listeners.accept(partial(_ProxySocket, proxy))
                servers = ",".join(config.servers)
                log.info("the proxy for %s serves clients on %s", servers, ", ".join(addresses))
                proxy.check_cluster(lambda problem: self.warn(problem) if problem else None)
                await self._stopping.wait()
            log.info("stopping after the commands that have arrived")
            while not proxy.is_idle and loop.time() < self._stop_by:
                proxy.stop()
                await asyncio.sleep(_STOP_CHECK_S)
            has_finished = proxy.is_idle
            proxy.close()
            await asyncio.sleep(_STOP_CHECK_S)  # the links end their sessions
        return has_finished

    def _stop(self) -> None:
        """A second signal ends the wait."""
        wait_s = 0 if self._stopping.is_set() else STOP_TIMEOUT_S
        self._stop_by = asyncio.get_running_loop().time() + wait_s
        self._stopping.set()

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(delay_us / 1e6, action)

    def drive(self, new_core: Callable[[], CoreT], meter: ReplyMeter) -> AsyncDriver[CoreT]:
        driver = AsyncDriver(new_core, self._dialer.with_parser(meter.new_parser), self._cluster)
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

    async def _answer(self, request: HttpRequest, _resources: object) -> HttpResponse:
        if request.method not in {"GET", "HEAD", "OPTIONS"}:
            allowed = (("Allow", "GET, HEAD, OPTIONS"),)
            raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, "use GET", allowed)
        match request.path:
            case "/livez":
                return text_response("alive")
            case "/readyz" if self._stopping.is_set():
                raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the proxy is stopping")
            case "/readyz":
                problems: asyncio.Queue[str] = asyncio.Queue()
                self._proxy.check_cluster(problems.put_nowait)
                if problem := await problems.get():
                    raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, problem)
                return text_response("ready")
            case "/metrics":
                name, seconds = "process_cpu_seconds_total", time.process_time()
                own = family_lines(name, "counter", "Processor time of the process.", (), seconds)
                text = self._proxy.describe_metrics() + "\n".join(own) + "\n"
                return HttpResponse(text.encode(), "text/plain; version=0.0.4; charset=utf-8")
        text = "there is no such path: use /livez, /readyz or /metrics"
        raise HttpError(HTTPStatus.NOT_FOUND, text)


class _ProxySocket(asyncio.Protocol):
    """The `ClientSocket` of one client.

    A transport keeps all of a write until its last byte is sent, so it gets a large one in pieces.
    """

    def __init__(self, proxy: RedisProxy) -> None:
        self._proxy = proxy
        self._has_input_ended = False
        self._is_finished = False
        self._pieces: deque[bytes] = deque()
        self._pieces_bytes = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        peer, own = (transport.get_extra_info(side) for side in ("peername", "sockname"))
        if isinstance(own, str):
            addresses = unix_address(own), unix_address(own)
        else:
            addresses = shown_address(peer), shown_address(own)
        self._client = self._proxy.accept(self, addresses)

    def data_received(self, data: bytes) -> None:
        self._client.receive(data)

    def eof_received(self) -> bool:
        self._has_input_ended = True
        self._client.input_ended()
        return not self._is_finished

    def resume_writing(self) -> None:
        asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        self._write_pieces()
        self._client.advance()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._pieces.clear()
        self._pieces_bytes = 0
        self._client.disconnected()

    def send(self, data: bytes) -> None:
        if self._pieces or len(data) > _PIECE_BYTES:
            begins = range(0, len(data), _PIECE_BYTES)
            self._pieces += [data[begin : begin + _PIECE_BYTES] for begin in begins]
            self._pieces_bytes += len(data)
            self._write_pieces()
        else:
            self._write(data)

    def _write_pieces(self) -> None:
        while self._pieces and (
            self._is_finished or self._transport.get_write_buffer_size() < _PIECE_BYTES
        ):
            self._pieces_bytes -= len(self._pieces[0])
            self._write(self._pieces.popleft())

    def _write(self, data: bytes) -> None:
        if not self._transport.is_closing():  # uvloop would raise a RuntimeError
            self._transport.write(data)

    def unsent_bytes(self) -> int:
        return self._pieces_bytes + self._transport.get_write_buffer_size()

    def set_reading(self, *, reads: bool) -> None:
        if not self._transport.is_closing():
            (self._transport.resume_reading if reads else self._transport.pause_reading)()

    def finish(self) -> None:
        """Discards input for a while. Unread input would cause a reset, which drops replies."""
        self._is_finished = True
        self._write_pieces()
        if self._has_input_ended or self._transport.is_closing():
            self._transport.close()
        else:
            self._transport.write_eof()
            self._linger()

    def _linger(self) -> None:
        then = self._linger if self.unsent_bytes() else self._transport.close
        asyncio.get_running_loop().call_later(LINGER_S, then)

    def abort(self) -> None:
        self._transport.abort()


def _fit_open_files(settings: ProxySettings) -> ProxySettings:
    """Raises the limit on open files, or else lowers that on clients: a failover needs sockets."""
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
