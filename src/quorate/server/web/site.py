"""The paths of the HTTP port, and the checks that a request has to pass for each."""

import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator
from http import HTTPStatus
from importlib.resources import files

from quorate.client.connection.access import Access
from quorate.protocol.addresses import parse_address
from quorate.server.life.stop import StopRequest
from quorate.server.ports.node_tls import NodeTls
from quorate.server.running_node import RunningNode
from quorate.server.tasks import running_tasks
from quorate.server.web import backup, coordination, key_changes, keys, operations, views
from quorate.server.web.admission import (
    check_host,
    check_same_origin,
    check_transport,
    credentials_in,
)
from quorate.server.web.api_call import ApiCall
from quorate.server.web.messages import (
    Download,
    HttpError,
    HttpRequest,
    HttpResponse,
    text_response,
)
from quorate.server.web.node_client import NodeClient
from quorate.server.web.readiness import why_not_ready

_CONTENT_TYPES = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
_CHALLENGE = (("WWW-Authenticate", 'Basic realm="Quorate", charset="UTF-8"'),)

_Handler = Callable[[ApiCall], Awaitable[HttpResponse]]


class Site:
    """Answers the requests to one node, from before its start until its end.

    Args:
        tls: the node's TLS; None for plain text.
        own_addresses: the addresses that the operator gave the node, each `HOST:PORT`.
    """

    def __init__(self, tls: NodeTls | None, own_addresses: Iterable[str]) -> None:
        self._tls = tls
        self._own_names = {parse_address(address).host.lower() for address in own_addresses}
        self._running: RunningNode | None = None
        self._absence = "the node is starting"
        self._assets = _load_assets()
        self._calls: dict[str, _Handler] = {
            "/api/add": operations.add,
            "/api/backup": backup.download,
            "/api/clients": views.clients,
            "/api/cluster": views.cluster,
            "/api/create": key_changes.create,
            "/api/delete": key_changes.delete,
            "/api/edit": key_changes.edit,
            "/api/expire": key_changes.expire,
            "/api/feeds": coordination.feeds,
            "/api/key": keys.show_key,
            "/api/keys": keys.list_keys,
            "/api/locks": coordination.locks,
            "/api/login": views.login,
            "/api/metrics": views.metrics,
            "/api/remove": operations.remove,
            "/api/slow": views.slow_commands,
            "/api/snapshot": operations.snapshot,
            "/api/transfer": operations.transfer,
        }

    @contextlib.contextmanager
    def serving(self, running: RunningNode, stop: StopRequest) -> Iterator[None]:
        """Passes requests to the node, until it is asked to stop or the context is left."""

        def detach() -> None:
            self._running, self._absence = None, "the node is stopping"

        async def detach_at_stop() -> None:
            await stop.wait()
            detach()

        self._running = running
        try:
            with running_tasks(detach_at_stop()):
                yield
        finally:
            detach()

    async def answer(self, request: HttpRequest, resources: contextlib.ExitStack) -> HttpResponse:
        """Answers a request or raises `HttpError`; the port's `RequestHandler`."""
        path = request.path
        if path in {"/livez", "/readyz"}:
            _check_method(request, "GET", "HEAD", "OPTIONS")  # HAProxy's default
            return text_response("alive") if path == "/livez" else await self._readiness(request)
        check_transport(request, self._tls)
        if path in self._assets:
            _check_method(request, "GET", "HEAD")
            return self._assets[path]
        if path in self._calls:
            _check_method(request, "POST")
            check_same_origin(request)
            return await self._call(self._calls[path], request, resources)
        if path != "/metrics":
            text = "there is no such path: use /, /livez, /readyz or /metrics"
            raise HttpError(HTTPStatus.NOT_FOUND, text)
        _check_method(request, "GET", "HEAD")
        try:
            return await self._call(views.metrics, request, resources)
        except HttpError as error:
            # The console's calls get no challenge, because the console has its own login form.
            if error.status == HTTPStatus.UNAUTHORIZED:
                error.headers = _CHALLENGE
            raise

    async def _readiness(self, request: HttpRequest) -> HttpResponse:
        reason = None
        if self._running is not None:
            reason = await why_not_ready(self._running, request.addresses)
        if self._running is None:  # it may have begun to stop meanwhile
            reason = self._absence
        if reason is None:
            return text_response("ready")
        return text_response(f"not ready: {reason}", HTTPStatus.SERVICE_UNAVAILABLE)

    async def _call(
        self, handler: _Handler, request: HttpRequest, resources: contextlib.ExitStack
    ) -> HttpResponse:
        running = self._running
        if running is None:
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, self._absence)
        name, password = credentials_in(request) or (None, None)
        access = Access(name, password, None if self._tls is None else self._tls.as_client())
        with contextlib.ExitStack() as stack:
            client = NodeClient(running.driver.clients, request.addresses)
            stack.callback(client.close)
            needs_password = running.node.gateway.clients.is_unauthenticated(client.id)
            if not needs_password:
                check_host(request, self._own_names)
            # Not pipelined: after a refusal, the next commands would run as `default`.
            if access.login:
                await client.call(*access.login)
            response = await handler(ApiCall(request, client, access, running.node, running.store))
            if isinstance(response.body, Download):  # its pieces come through the client
                resources.push(stack.pop_all())
            return response


def _check_method(request: HttpRequest, *methods: str) -> None:
    if request.method not in methods:
        allowed = (("Allow", ", ".join(methods)),)
        raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, f"use {methods[0]} here", allowed)


def _load_assets() -> dict[str, HttpResponse]:
    """Reads the console's files once, so that no request names a file or waits for the disk."""
    assets = {
        f"/{file.name}": HttpResponse(file.read_bytes(), _CONTENT_TYPES[suffix])
        for file in (files(__package__) / "assets").iterdir()
        if (suffix := file.name.rpartition(".")[2]) in _CONTENT_TYPES
    }
    assets["/"] = assets.pop("/index.html")
    return assets
