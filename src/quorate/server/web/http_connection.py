"""Serves HTTP/1.1 on one connection, one request at a time, with size and time limits.

A connection buffers at most one read and one write. A client that floods the port or stops reading
therefore cannot make memory grow.
"""

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from email.utils import formatdate
from http import HTTPStatus
from typing import cast

import h11
import msgspec

from quorate.runtime.tls.session import RECORD_BYTES, TlsSession
from quorate.server.clients.connection import LINGER_S
from quorate.server.ports.listening import shown_address

Headers = tuple[tuple[str, str], ...]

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


# --------------------------------------------------------------------- requests and responses


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A complete request."""

    method: str
    path: str
    """The target without its query string."""
    headers: Mapping[str, str]
    """The values by lower-case name."""
    body: bytes
    addresses: tuple[str, str]
    """The client's address and the local one, each `HOST:PORT`."""
    tls: TlsSession | None


@dataclass(frozen=True, slots=True)
class Download:
    """A body that is too large to be held in memory; its pieces add up to `size` bytes."""

    size: int
    pieces: AsyncIterator[bytes]


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A response. The connection adds the headers that all responses have."""

    body: bytes | Download
    content_type: str
    status: int = HTTPStatus.OK
    headers: Headers = ()


class HttpError(Exception):
    """Fails a request with an HTTP status. The message says why and what to do."""

    def __init__(self, status: int, text: str, headers: Headers = ()) -> None:
        super().__init__(text)
        self.status = status
        self.headers = headers


def text_response(line: str, status: int = HTTPStatus.OK, headers: Headers = ()) -> HttpResponse:
    body = f"{line}\n".encode(errors="replace")
    return HttpResponse(body, "text/plain; charset=utf-8", status, headers)


def json_response(value: object) -> HttpResponse:
    """Encodes a value; `bytes` become Base64."""
    return HttpResponse(msgspec.json.encode(value), "application/json")


# --------------------------------------------------------------------- the connection


class HttpStream(asyncio.BufferedProtocol):
    """An awaitable byte stream over one connection, with or without TLS.

    Args:
        tls: a session that has finished its handshake; None for plaintext.
    """

    def __init__(
        self, on_open: Callable[[HttpStream], None], tls: TlsSession | None = None
    ) -> None:
        self.tls = tls
        self.host = ""
        """The client's IP address."""
        self.addresses = ("", "")
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done when the connection has ended."""
        self._on_open = on_open
        self._transport: asyncio.Transport
        self._buffer = memoryview(bytearray(RECORD_BYTES))
        self._input = b""
        self._has_ended = False
        self._is_readable = asyncio.Event()
        self._is_writable = asyncio.Event()
        self._is_writable.set()

    # ------------------------------------------------------------------ socket events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._transport.set_write_buffer_limits(high=0)
        client, own = (transport.get_extra_info(side) for side in ("peername", "sockname"))
        self.host = client[0] if client else ""
        self.addresses = shown_address(client), shown_address(own)
        self._on_open(self)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Takes over from `server.ports.handshakes`, which has already read `data`."""
        self.connection_made(transport)
        self._handle_input(data)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Keeps what was read, and pauses reading until `receive` has taken it."""
        self._handle_input(self._buffer[:nbytes].tobytes())

    def eof_received(self) -> bool:
        """Keeps the connection open: the client may still read."""
        self._has_ended = True
        self._is_readable.set()
        return True

    def pause_writing(self) -> None:
        self._is_writable.clear()

    def resume_writing(self) -> None:
        self._is_writable.set()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self.lost.set_result(None)

    def _handle_input(self, data: bytes) -> None:
        if self.tls is not None:
            try:
                data = self.tls.decrypt(data)
            except ssl.SSLError:
                self.abort()
                return
            self._has_ended = self.tls.has_ended
        self._input += data
        if (self._input or self._has_ended) and not self._transport.is_closing():
            self._transport.pause_reading()
            self._is_readable.set()

    # ------------------------------------------------------------------ for the task

    async def receive(self) -> bytes:
        """Returns the next bytes; empty at the end of the stream."""
        await self._is_readable.wait()
        data, self._input = self._input, b""
        if not self._has_ended and not self._transport.is_closing():
            self._is_readable.clear()
            self._transport.resume_reading()
        return data

    async def send(self, data: bytes) -> None:
        """Sends bytes, and waits until the socket has taken them."""
        self._write(data if self.tls is None else self.tls.encrypt(data))
        await self._is_writable.wait()

    async def finish(self) -> None:
        """Ends the output, and discards input for a short time.

        A socket that is closed with unread input resets the connection. Then the client might never
        see the response that says what was wrong.
        """
        if self.tls is not None:
            self._write(self.tls.finish())
        if self._transport.is_closing():
            return
        with contextlib.suppress(OSError):  # a reset, or the timeout
            self._transport.write_eof()
            async with asyncio.timeout(LINGER_S):
                while await self.receive():
                    pass

    def abort(self) -> None:
        self._transport.abort()

    def _write(self, data: bytes) -> None:
        if data and not self._transport.is_closing():  # uvloop would raise a RuntimeError
            self._transport.write(data)


RequestHandler = Callable[[HttpRequest, contextlib.ExitStack], Awaitable[HttpResponse]]
"""Answers a request or raises `HttpError`. The stack is closed when the response is sent."""


class HttpConnection:
    """Reads and answers the requests on one connection."""

    def __init__(self, stream: HttpStream, handler: RequestHandler, *, timeout_s: float) -> None:
        self.is_waiting = True
        """Whether the connection is waiting for a complete request."""
        self._stream = stream
        self._handler = handler
        self._timeout_s = timeout_s
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._method = b""

    async def run(self) -> None:
        """Serves requests until the connection has to be closed."""
        # Only a download raises `HttpError` this late. The client sees a truncated body.
        with contextlib.suppress(TimeoutError, HttpError):
            while await self._answer_next():
                self._http.start_next_cycle()
                await asyncio.sleep(0)  # pipelined requests must not starve the node
            await self._stream.finish()

    async def _answer_next(self) -> bool:
        """Answers one request, and returns whether the connection can be reused."""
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
                # A Redis client would wait forever, since it never sends the empty line that ends
                # HTTP headers.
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
            await asyncio.sleep(0)  # yield, because `send` never waits for a fast reader

    async def _send_event(self, event: h11.Event) -> None:
        async with asyncio.timeout(self._timeout_s):
            await self._stream.send(self._http.send(event) or b"")


def _headers_of(head: h11.Request) -> dict[str, str]:
    """Returns a request's headers. Raises `HttpError` if the request exceeds a limit."""
    size = len(head.target) + sum(len(name) + len(value) for name, value in head.headers)
    if size > MAX_HEAD_BYTES or len(head.headers) > MAX_HEADERS:
        raise HttpError(
            HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
            f"a request may have at most {MAX_HEADERS} headers, {MAX_HEAD_BYTES} bytes in total",
        )
    headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
    if "transfer-encoding" in headers:  # thousands of tiny chunks would take long to parse
        raise HttpError(HTTPStatus.LENGTH_REQUIRED, "send the body with a Content-Length")
    if float(headers.get("content-length", 0)) > MAX_BODY_BYTES:
        raise HttpError(
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"a body is limited to {MAX_BODY_BYTES} bytes"
        )
    return headers
