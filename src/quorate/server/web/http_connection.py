"""HTTP/1.1 on one connection: requests are read within limits, and answered one after the other."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from email.utils import formatdate
from http import HTTPStatus

import h11

from quorate.server.web.messages import (
    Download,
    HttpError,
    HttpRequest,
    HttpResponse,
    text_response,
)
from quorate.server.web.stream import HttpStream

MAX_HEAD_BYTES = 32 * 1024
"""The limit on a request's first line and headers together."""
MAX_HEADERS = 100
MAX_BODY_BYTES = 256 * 1024
"""Enough for the longest key in Base64."""
CLIENT_TIMEOUT_S = 20.0
"""How long a client may take to send its next request, or to read `SEND_BYTES`."""
SEND_BYTES = 64 * 1024

_NOT_HTTP = "this port expects HTTP, with headers of limited size. Clients use another port"
_COMMON_HEADERS = (
    ("Cache-Control", "no-store"),
    (
        "Content-Security-Policy",
        (
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
            "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
            "require-trusted-types-for 'script'"
        ),
    ),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Referrer-Policy", "same-origin"),
    ("X-Content-Type-Options", "nosniff"),
)

RequestHandler = Callable[[HttpRequest, contextlib.ExitStack], Awaitable[HttpResponse]]
"""Answers a request or raises `HttpError`. The stack is closed when the response is sent."""


class HttpConnection:
    """The requests of one connection.

    Attributes:
        is_waiting: whether the connection is waiting for a complete request.
    """

    def __init__(self, stream: HttpStream, handler: RequestHandler, *, timeout_s: float) -> None:
        self.is_waiting = True
        self._stream = stream
        self._handler = handler
        self._timeout_s = timeout_s
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._method = b""

    async def run(self) -> None:
        """Returns when the connection has to be closed."""
        # Only a download raises `HttpError` this late. The client sees a truncated body.
        with contextlib.suppress(TimeoutError, HttpError):
            while await self._answer_next():
                self._http.start_next_cycle()
                await asyncio.sleep(0)  # a pipeline must not keep the event loop from the node
            await self._stream.finish()

    async def _answer_next(self) -> bool:
        """Returns whether another request may follow."""
        self.is_waiting, self._method = True, b""
        try:
            async with asyncio.timeout(self._timeout_s):
                request = await self._read_request()
        except HttpError as error:
            await self._send(text_response(str(error), error.status, (("Connection", "close"),)))
            return False
        if request is None:
            return False
        self.is_waiting = False
        with contextlib.ExitStack() as resources:
            try:
                response = await self._handler(request, resources)
            except HttpError as error:
                response = text_response(str(error), error.status, error.headers)
            await self._send(response)
        return self._http.our_state is h11.DONE and self._http.their_state is h11.DONE

    async def _read_request(self) -> HttpRequest | None:
        head = await self._next_event()
        if not isinstance(head, h11.Request):
            return None
        self._method = head.method
        headers = _headers_of(head)
        body = bytearray()
        if self._http.they_are_waiting_for_100_continue:
            await self._send_event(h11.InformationalResponse(status_code=100, headers=[]))
        while isinstance(event := await self._next_event(), h11.Data):
            body += event.data
        path = head.target.decode("latin-1").partition("?")[0]
        stream = self._stream
        return HttpRequest(
            head.method.decode(), path, headers, bytes(body), stream.addresses, stream.tls
        )

    async def _next_event(self) -> object:
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                # A Redis client would wait forever: its commands lack the empty line of a request.
                if self._http.their_state is h11.IDLE and self._http.trailing_data[0][:1] == b"*":
                    raise HttpError(HTTPStatus.BAD_REQUEST, _NOT_HTTP)
                self._http.receive_data(await self._stream.receive())
        except h11.RemoteProtocolError as error:
            raise HttpError(error.error_status_hint, _NOT_HTTP) from error
        return event

    async def _send(self, response: HttpResponse) -> None:
        body, status = response.body, HTTPStatus(response.status)
        headers = [
            ("Content-Type", response.content_type),
            ("Content-Length", str(body.size if isinstance(body, Download) else len(body))),
            ("Date", formatdate(usegmt=True)),
            *_COMMON_HEADERS,
            *response.headers,
        ]
        await self._send_event(
            h11.Response(status_code=status, reason=status.phrase, headers=headers)
        )
        if isinstance(body, Download):
            async for piece in body.pieces:
                await self._send_body(piece)
        elif self._method != b"HEAD":
            await self._send_body(body)
        await self._send_event(h11.EndOfMessage())

    async def _send_body(self, data: bytes) -> None:
        for start in range(0, len(data), SEND_BYTES):
            await self._send_event(h11.Data(data=data[start : start + SEND_BYTES]))
            await asyncio.sleep(0)  # a client that reads quickly never makes `send` wait

    async def _send_event(self, event: h11.Event) -> None:
        async with asyncio.timeout(self._timeout_s):
            await self._stream.send(self._http.send(event) or b"")


def _headers_of(head: h11.Request) -> dict[str, str]:
    """Returns the headers of a request that is within the limits."""
    size = len(head.target) + sum(len(name) + len(value) for name, value in head.headers)
    if size > MAX_HEAD_BYTES or len(head.headers) > MAX_HEADERS:
        raise HttpError(
            HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
            f"a request may have {MAX_HEADERS} headers, of {MAX_HEAD_BYTES} bytes together",
        )
    headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
    if "transfer-encoding" in headers:  # thousands of tiny chunks would take long to parse
        raise HttpError(HTTPStatus.LENGTH_REQUIRED, "send the body with a Content-Length")
    if float(headers.get("content-length", 0)) > MAX_BODY_BYTES:
        raise HttpError(
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"a body may have {MAX_BODY_BYTES} bytes"
        )
    return headers
