"""One connection of a load: it sends requests, and pairs each reply with its request's time."""

import asyncio
import ssl
from collections import deque
from typing import Protocol, cast

from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError
from quorate.client.connection.stream import Stream, stream_to
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_command


class Listener(Protocol):
    def replies_arrived(self, connection: "Connection", replies: list[ReceivedReply]) -> None:
        """Takes the replies to the first requests in `connection.waiting`, and removes those."""

    def connection_lost(self, connection: "Connection") -> None:
        """Learns that the requests in `connection.waiting` will get no reply."""


class Connection(asyncio.Protocol):
    """A connection to one server.

    Attributes:
        server: `HOST:PORT`.
        waiting: when each unanswered request was due, in microseconds of `monotonic_us`.
    """

    def __init__(self, server: str, stream: Stream) -> None:
        self.server = server
        self.waiting: deque[int] = deque()
        self._stream = stream
        self._transport: asyncio.Transport
        self._listener: Listener | None = None
        self._greeting: asyncio.Future[ReceivedReply] = asyncio.get_running_loop().create_future()

    async def greet(self, command: tuple[bytes, ...], listener: Listener) -> ReceivedReply:
        """Returns the reply to the first command, or None; the listener gets all later replies."""
        self.send(encode_command(*command), [])
        reply = await self._greeting
        self._listener = listener
        return None if self._transport.is_closing() else reply

    def send(self, requests: bytes, due_us: list[int]) -> None:
        """Sends requests that were due at these times."""
        self.waiting.extend(due_us)
        self._write(self._stream.send(requests))

    def close(self) -> None:
        """Ends the connection without a call to the listener."""
        self._listener = None
        self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        try:
            replies, output = self._stream.receive(data)
        except (ProtocolError, ssl.SSLError):
            self._transport.abort()
            return
        self._write(output)
        if not replies:
            return
        if not self._greeting.done():
            self._greeting.set_result(replies[0])
        elif self._listener is None or len(replies) > len(self.waiting):
            self._transport.abort()
        else:
            self._listener.replies_arrived(self, replies)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        if not self._greeting.done():
            self._greeting.set_result(None)
        elif self._listener is not None:
            self._listener.connection_lost(self)

    def _write(self, output: bytes) -> None:
        if output and not self._transport.is_closing():
            self._transport.write(output)


async def open_connection(
    server: str, access: Access, listener: Listener, *, timeout_s: float
) -> Connection:
    """Connects and logs in, so that neither counts as the latency of a request.

    Raises:
        NoAnswerError: the server cannot be reached, or refuses the connection.
    """
    connection = Connection(server, stream_to(server, access.tls))
    try:
        connected = await connect(parse_address(server), timeout_s=timeout_s)
        await asyncio.get_running_loop().create_connection(lambda: connection, sock=connected)
    except OSError as error:
        raise NoAnswerError(f"cannot connect to {server}: {error.strerror or error}") from error
    reply: ReceivedReply = None
    try:
        async with asyncio.timeout(timeout_s):
            reply = await connection.greet(access.login or (b"PING",), listener)
    except TimeoutError as error:
        raise NoAnswerError(f"{server} did not answer within {timeout_s:g} s") from error
    finally:
        if not isinstance(reply, bytes):
            connection.close()
    if not isinstance(reply, bytes):
        raise NoAnswerError(f"{server} refuses a connection: {reply or 'it was closed'}")
    return connection
