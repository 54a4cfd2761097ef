"""Routes HTTP requests to health checks, metrics and the web console, with access checks.

Any website that a user visits can make the browser send requests, even to the loopback address. The
checks here keep such a site from using a node that has no password.
"""

import asyncio
import base64
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from http import HTTPStatus
from importlib.resources import files
from urllib.parse import unquote_to_bytes

from quorate.client.connection.access import Access
from quorate.node.findings.catalogue import FINDINGS, findings_of
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import NodeStatus
from quorate.runtime.background import running_tasks
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.resolver import is_literal
from quorate.server.life.running_node import RunningNode
from quorate.server.life.stop import StopRequest
from quorate.server.ports.node_tls import NodeTls
from quorate.server.web import keys, operations, views
from quorate.server.web.api_call import ApiCall, NodeClient
from quorate.server.web.http_connection import (
    Download,
    HttpError,
    HttpRequest,
    HttpResponse,
    text_response,
)

_CONTENT_TYPES = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
_CHALLENGE = (("WWW-Authenticate", 'Basic realm="Quorate", charset="UTF-8"'),)

_NO_LEADER = "the cluster is down, or this node is partitioned: the node knows no leader"

_Handler = Callable[[ApiCall], Awaitable[HttpResponse]]
_CALLS: dict[str, _Handler] = {
    "/api/add": operations.add,
    "/api/backup": operations.backup,
    "/api/clients": views.clients,
    "/api/cluster": views.cluster,
    "/api/create": keys.create,
    "/api/delete": keys.delete,
    "/api/edit": keys.edit,
    "/api/expire": keys.expire,
    "/api/feeds": views.feeds,
    "/api/key": keys.show_key,
    "/api/keys": keys.list_keys,
    "/api/locks": views.locks,
    "/api/login": views.login,
    "/api/metrics": views.metrics,
    "/api/remove": operations.remove,
    "/api/slow": views.slow_commands,
    "/api/snapshot": operations.snapshot,
    "/api/transfer": operations.transfer,
}

_PRIVATE_DOMAINS = (".localhost", ".local", ".internal")
"""No public website can use these suffixes (RFC 6761, RFC 6762 and an ICANN resolution)."""

READY_TIMEOUT_S = 0.8
"""How long the read of `/readyz` may take. Kubernetes waits 1 s for an answer by default."""


class Site:
    """Answers one node's HTTP requests, including while the node starts and stops.

    Args:
        own_addresses: the addresses that the operator gave the node, each `HOST:PORT`.
    """

    def __init__(self, tls: NodeTls | None, own_addresses: Iterable[str]) -> None:
        self._tls = tls
        self._own_names = {parse_address(address).host.lower() for address in own_addresses}
        self._running: RunningNode | None = None
        self._why_absent = "the node is starting"
        self._assets = _load_assets()

    @contextlib.contextmanager
    def serving(self, running: RunningNode, stop: StopRequest) -> Iterator[None]:
        """Passes requests to the node, until it is asked to stop or the context is left."""

        def detach() -> None:
            self._running, self._why_absent = None, "the node is stopping"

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
        _check_transport(request, self._tls)
        if path in self._assets:
            _check_method(request, "GET", "HEAD")
            return self._assets[path]
        if path in _CALLS:
            _check_method(request, "POST")
            _check_same_origin(request)
            return await self._call(_CALLS[path], request, resources)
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
            reason = await _why_not_ready(self._running, request.addresses)
        if self._running is None:  # it may have begun to stop meanwhile
            reason = self._why_absent
        if reason is None:
            return text_response("ready")
        return text_response(f"not ready: {reason}", HTTPStatus.SERVICE_UNAVAILABLE)

    async def _call(
        self, handler: _Handler, request: HttpRequest, resources: contextlib.ExitStack
    ) -> HttpResponse:
        running = self._running
        if running is None:
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, self._why_absent)
        name, password = _credentials_in(request) or (None, None)
        access = Access(name, password, None if self._tls is None else self._tls.as_client())
        with contextlib.ExitStack() as stack:
            client = NodeClient(running.driver.clients, request.addresses)
            stack.callback(client.close)
            needs_password = running.node.gateway.clients.is_unauthenticated(client.id)
            if not needs_password:
                _check_host(request, self._own_names)
            # Not pipelined: after a failed login, the next commands would run as `default`.
            if access.login:
                await client.call(*access.login)
            call = ApiCall(request, client, access, running.node, running.store)
            try:
                response = await handler(call)
            except HttpError as error:
                is_down = running.node.replica.raft.leader is None
                if is_down and error.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    raise HttpError(error.status, f"{_NO_LEADER} ({error})") from error
                raise
            if isinstance(response.body, Download):  # the download needs `client` to stay open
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


# --------------------------------------------------------------------- admission


def _check_transport(request: HttpRequest, tls: NodeTls | None) -> None:
    """Requires TLS and a client certificate, if the client port requires them."""
    if tls is None:
        return
    if request.tls is None:
        if not tls.accepts_plain_text:
            raise HttpError(HTTPStatus.FORBIDDEN, "this node accepts only TLS: use https://")
    elif tls.settings.authenticates_clients and not request.tls.has_certificate:
        raise HttpError(HTTPStatus.FORBIDDEN, "this node requires a client certificate")


def _check_host(request: HttpRequest, own_names: Collection[str]) -> None:
    """Rejects a host name that a website may have pointed at this node (DNS rebinding).

    With TLS this is unnecessary, since the browser has checked the name against the certificate.
    """
    given = request.headers.get("host", "").lower()
    host = given[1:].partition("]")[0] if given.startswith("[") else given.partition(":")[0]
    is_private = "." not in host or host.endswith(_PRIVATE_DOMAINS) or is_literal(host)
    if request.tls is None and not is_private and host not in own_names:
        raise HttpError(
            HTTPStatus.MISDIRECTED_REQUEST,
            "without a password, this node answers only under its own names: use its IP address, "
            "or give the cluster a password",
        )


def _check_same_origin(request: HttpRequest) -> None:
    """Rejects cross-origin calls.

    A browser sends JSON to another origin only if that origin allows it, which a node never does.
    """
    origin = request.headers.get("origin")
    if origin is not None and origin.partition("://")[2] != request.headers.get("host"):
        raise HttpError(
            HTTPStatus.FORBIDDEN,
            "only the node's own page may call this. A proxy has to pass the Host header on",
        )
    if request.headers.get("content-type", "").partition(";")[0].strip() != "application/json":
        raise HttpError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "send Content-Type: application/json")


def _credentials_in(request: HttpRequest) -> tuple[bytes, bytes] | None:
    """Returns name and password of the request's login (RFC 7617); None if it has none.

    That format cannot hold a name with a colon, so the console sends names in a header of its own.
    """
    header = request.headers.get("authorization")
    if header is None:
        return None
    scheme, _, encoded = header.partition(" ")
    try:
        name, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except ValueError:
        name = colon = password = b""
    if scheme.lower() != "basic" or not colon:
        raise HttpError(HTTPStatus.UNAUTHORIZED, "log in with HTTP Basic: a name and a password")
    return name or unquote_to_bytes(request.headers.get("quorate-user", "")) or b"default", password


# --------------------------------------------------------------------- readiness


async def _why_not_ready(running: RunningNode, addresses: tuple[str, str]) -> str | None:
    """Tries a linearizable read, and returns why the node is not ready, or None.

    A node that is only busy with a long command counts as ready.
    """
    if reason := _reason_in_status(running.node.status()):
        return reason
    replica = running.node.replica
    if replica.is_working(monotonic_us()):
        return None
    with contextlib.closing(NodeClient(running.driver.clients, addresses)) as client:
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                await client.confirm_read()
        except TimeoutError:
            if replica.is_working(monotonic_us()):
                return None
            return "no majority has confirmed a read in time, or the node is catching up"
        except HttpError as error:
            return f"a read was refused: {str(error).partition(' ')[0]}"  # the rest may be private
    return None


def _reason_in_status(status: NodeStatus) -> str | None:
    """Returns why the status shows that the node is not ready, or None.

    Findings are given by their generic text, because the details may reveal addresses and paths.
    """
    names = {each.name for each in findings_of(status) if each.prevents_serving}
    # Check `no-leader` last, since another finding may give a more specific reason.
    for finding in sorted(FINDINGS, key=lambda finding: finding.name == "no-leader"):
        if finding.name in names:
            return f"{finding.cause} [{finding.name}]"
    if status.snapshot_receiving is not None:
        return "the node waits for a snapshot from the leader"
    if status.snapshot_restoring is not None:
        return "the node is restoring a snapshot"
    if all(member.id != status.id for member in status.members):
        return "the node is not a member of the cluster"
    return None
