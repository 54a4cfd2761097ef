"""The bytes of one connection to the HTTP port, with or without TLS, for a task that awaits them.

It holds one read and one write at most, so a client that floods or does not read takes no memory.
"""

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import cast

from quorate.runtime.tls.session import RECORD_BYTES, TlsSession
from quorate.server.ports.client_protocol import LINGER_S, shown_address


class HttpStream(asyncio.BufferedProtocol):
    """One connection.

    Args:
        on_open: called when the connection can be used.
        tls: a session that has finished its handshake; None for plain text.

    Attributes:
        host: the client's IP address.
        addresses: the client's address and the local one, each `HOST:PORT`.
        lost: done when the connection has ended.
    """

    def __init__(
        self, on_open: Callable[["HttpStream"], None], tls: TlsSession | None = None
    ) -> None:
        self.tls = tls
        self.host = ""
        self.addresses = ("", "")
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._on_open = on_open
        self._transport: asyncio.Transport
        self._buffer = memoryview(bytearray(RECORD_BYTES))
        self._input = b""
        self._has_ended = False
        self._is_readable = asyncio.Event()
        self._is_writable = asyncio.Event()
        self._is_writable.set()

    # ------------------------------------------------------------------ events of the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Reports the connection."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._transport.set_write_buffer_limits(high=0)
        client, own = (transport.get_extra_info(side) for side in ("peername", "sockname"))
        self.host = client[0] if client else ""
        self.addresses = shown_address(client), shown_address(own)
        self._on_open(self)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Starts with a connection from which `server.ports.handshakes` has read this data."""
        self.connection_made(transport)
        self._handle_input(data)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        """Returns where to read to."""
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
        """Lets `send` wait."""
        self._is_writable.clear()

    def resume_writing(self) -> None:
        """Lets `send` return."""
        self._is_writable.set()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Completes `lost`."""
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
        """Returns the next bytes; none if the client sends no more."""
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
        """Closes the connection at once."""
        self._transport.abort()

    def _write(self, data: bytes) -> None:
        if data and not self._transport.is_closing():  # uvloop would raise a RuntimeError
            self._transport.write(data)
