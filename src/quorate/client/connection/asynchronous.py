"""An asyncio connection to one server, which sends commands and parses the replies."""

import asyncio
import ssl
from typing import Protocol, cast

from quorate.client.connection.encryption import Encryption
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect
from quorate.runtime.net.tcp import drop_unacknowledged, keep_alive
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, ReplyParser


class ReplyListener(Protocol):
    """Gets the events of an `AsyncConnection`."""

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        """Handles the replies completed by newly received bytes. The list may be empty."""

    def connection_lost(self, error: Exception | None, /) -> None:
        """Handles the end of the connection. `error` is None if the server closed it."""


class AsyncConnection(asyncio.Protocol):
    """Sends encoded commands, and passes the replies to a listener.

    Args:
        server: `HOST:PORT`.
        tls: None for plain text.
        listener: receives the events, but none after `abort`.

    Attributes:
        closed: a future that completes when the socket is closed.
    """

    def __init__(self, server: str, tls: ssl.SSLContext | None, listener: ReplyListener) -> None:
        self._listener = listener
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._server = server
        self._encryption = Encryption(server, tls)
        self._parser = ReplyParser()
        self._was_aborted = False
        self._failure: Exception | None = None
        self._transport: asyncio.Transport

    async def open(self, *, timeout_s: float) -> None:
        """Connects, or raises `OSError`. Call this before any other method."""
        connected = await connect(parse_address(self._server), timeout_s=timeout_s)
        await asyncio.get_running_loop().create_connection(lambda: self, sock=connected)

    @property
    def is_in_handshake(self) -> bool:
        return self._encryption.is_in_handshake

    def send(self, requests: bytes) -> None:
        try:
            self._write(self._encryption.send(requests))
        except ssl.SSLError as error:
            self._fail(error)

    def pause_reading(self) -> None:
        if not self._transport.is_closing():
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def abort(self) -> None:
        """Ends the connection, and drops the bytes that have not reached the server."""
        self._was_aborted = True
        self._close()

    def _write(self, data: bytes) -> None:
        if not self._transport.is_closing():  # after a reset, uvloop would raise a RuntimeError
            self._transport.write(data)

    def _fail(self, error: Exception) -> None:
        self._failure = error
        self._close()

    def _close(self) -> None:
        if not self._transport.is_closing():
            drop_unacknowledged(self._transport.get_extra_info("socket"))
        self._transport.abort()

    # ------------------------------------------------------------------ event loop callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from `asyncio.Transport`.
        self._transport = cast("asyncio.Transport", transport)
        connected = transport.get_extra_info("socket")
        keep_alive(connected)

    def data_received(self, data: bytes) -> None:
        try:
            plain, answer = self._encryption.receive(data)
            replies = self._parser.receive(plain)
        except (ProtocolError, ssl.SSLError) as error:
            self._fail(error)
            return
        if answer:
            self._write(answer)
        self._listener.replies_arrived(replies)

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set_result(None)
        if not self._was_aborted:
            self._listener.connection_lost(self._failure or exc)
