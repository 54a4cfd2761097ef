"""Accepts connections to the HTTP port, limits their number, and gives each a task.

An error in such a task ends its connection and is logged. Unlike other errors of the server it is
not fatal, because these tasks hold none of the node's state.
"""

import asyncio
import contextlib
import logging
import resource
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import NamedTuple

from quorate.node.features.logins.failures import origin_of
from quorate.protocol.addresses import parse_address
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes
from quorate.server.ports.listening import Listeners, listen
from quorate.server.ports.node_tls import NodeTls
from quorate.server.web.http_connection import (
    CLIENT_TIMEOUT_S,
    HttpConnection,
    HttpStream,
    RequestHandler,
)

MAX_HTTP_CONNECTIONS = 64
"""The maximum number of open HTTP connections. As many again may be in their TLS handshake."""

log = logging.getLogger("quorate")


@contextlib.asynccontextmanager
async def serving_http(
    addresses: Sequence[str],
    handler: RequestHandler,
    tls: NodeTls | None,
    *,
    host: str = "localhost",
    subject: str = "the web console",
    timeout_s: float = CLIENT_TIMEOUT_S,
) -> AsyncIterator[Listeners]:
    """Serves HTTP on these addresses, if there are any, until the context is left.

    With TLS, each address accepts both HTTPS and plain HTTP; the handler decides what each may do.
    The log names `host` in place of 0.0.0.0 and [::], which a browser cannot open.

    Raises:
        CannotListenError: an address cannot be used.
    """
    limit = http_connection_limit()
    connections = _HttpConnections(handler, limit=limit, timeout_s=timeout_s)
    new_stream = partial(HttpStream, connections.add)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(connections.close)
        listeners = await listen(addresses, kind="http", given_by="--listen-http")
        if tls is None:
            stack.callback(listeners.close)
            listeners.accept(new_stream, connections.free_places)
        else:
            handshakes = Handshakes(
                lambda _hello: tls.contexts.from_browsers,
                new_stream,
                plain_refusal=None,
                limit=limit,
                log=ConnectionLog("HTTP"),
                on_established=tls.end_when_distrusted,
            )
            stack.callback(handshakes.close)
            stack.callback(listeners.close)
            listeners.accept(handshakes.new_protocol, handshakes.free_places)
        for address in dict.fromkeys(_for_browsers(each, host) for each in listeners.addresses):
            log.info("serving %s at %s://%s", subject, "http" if tls is None else "https", address)
        yield listeners


def http_connection_limit() -> int:
    """Returns the HTTP connection limit: at most 1/16 of the open file limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    is_unlimited = hard == resource.RLIM_INFINITY
    return MAX_HTTP_CONNECTIONS if is_unlimited else min(MAX_HTTP_CONNECTIONS, hard // 16)


def _for_browsers(bound: str, host: str) -> str:
    address = parse_address(bound)
    return f"{host}:{address.port}" if address.is_wildcard else bound


class _OpenConnection(NamedTuple):
    origin: str
    connection: HttpConnection
    task: asyncio.Task[None]


class _HttpConnections:
    """The open connections, the oldest first."""

    def __init__(self, handler: RequestHandler, *, limit: int, timeout_s: float) -> None:
        self._handler = handler
        self._limit = limit
        self._timeout_s = timeout_s
        self._open: dict[HttpStream, _OpenConnection] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._log = ConnectionLog("HTTP")

    def free_places(self) -> int:
        return self._limit - len(self._open)

    def add(self, stream: HttpStream) -> None:
        connection = HttpConnection(stream, self._handler, timeout_s=self._timeout_s)
        task = asyncio.create_task(connection.run())
        self._tasks.add(task)
        task.add_done_callback(partial(self._ended, stream))
        stream.lost.add_done_callback(lambda _: task.cancel())
        self._open[stream] = _OpenConnection(origin_of(stream.host), connection, task)
        if len(self._open) > self._limit:
            self._evict()

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _evict(self) -> None:
        """Closes one connection of the busiest client address, so that health checks get through.

        It chooses the oldest idle connection of that address, or else the newest connection.
        """
        ((busiest, _),) = Counter(each.origin for each in self._open.values()).most_common(1)
        streams = [stream for stream, each in self._open.items() if each.origin == busiest]
        waiting = (stream for stream in streams if self._open[stream].connection.is_waiting)
        stream = next(waiting, streams[-1])
        self._open.pop(stream).task.cancel()
        stream.abort()
        self._warn(stream, f"closed: {self._limit} are open, the most from this address")

    def _ended(self, stream: HttpStream, task: asyncio.Task[None]) -> None:
        self._tasks.remove(task)
        self._open.pop(stream, None)
        stream.abort()
        if not task.cancelled() and (error := task.exception()) is not None:
            self._warn(stream, f"closed because of a bug, please report it: {error!r}")

    def _warn(self, stream: HttpStream, text: str) -> None:
        port = int(stream.addresses[0].rpartition(":")[2] or 0)
        self._log.warn((stream.host, port), text, asyncio.get_running_loop().time())
