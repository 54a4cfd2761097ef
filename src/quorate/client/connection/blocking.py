"""A socket connection to one server, which needs no event loop.

A thread can use the blocking methods directly. The client drivers use the non-blocking methods.
"""

import contextlib
import select
import socket
import ssl
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from mypy_extensions import mypyc_attr

from quorate.client.connection.encryption import Encryption
from quorate.runtime.net.tcp import RequestBytes, drop_unacknowledged, keep_alive, round_trip_us
from quorate.wire.peer_certificate import Certificate
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_commands

_REPLY_BYTES: Final = 64 * 1024
_STREAM_BYTES = 1024 * 1024
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
"""The SSL errors are included because a socket from redis-py does its own TLS."""


class ParserOfReplies(Protocol):
    def receive(self, data: bytes, /) -> list[Any]:
        """Returns the replies that these bytes complete, or raises `ProtocolError`."""


@mypyc_attr(allow_interpreted_subclasses=True)
class BlockingConnection:
    """Sends commands and reads replies. After an `OSError` or `ProtocolError`, close it.

    There are two groups of methods: blocking and non-blocking. The non-blocking methods are for the
    drivers, which poll several connections.

    Args:
        connected: the socket.
        server: `HOST:PORT`.
        tls: None for plain text.
        parser: replaces the default parser, to get other types for status and error replies.
        may_log_in: whether the caller has checked that the server accepts this kind of connection.
            Then no `RESET` precedes a login, so the connection keeps the state that it has.

    Attributes:
        timeout_s: how long the server may stay silent while a method blocks; None for no limit.
        outgoing: the bytes that the socket has not accepted yet.
    """

    def __init__(
        self,
        connected: socket.socket,
        server: str,
        tls: ssl.SSLContext | None,
        parser: ParserOfReplies | None = None,
        *,
        may_log_in: bool = False,
    ) -> None:
        self.timeout_s: float | None = None
        self._socket = connected
        connected.setblocking(False)
        if connected.family != socket.AF_UNIX:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if not connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE):
                keep_alive(connected)
        is_private = connected.family == socket.AF_UNIX or isinstance(connected, ssl.SSLSocket)
        self._encryption = Encryption(server, tls, may_log_in=may_log_in or is_private)
        self._is_encrypted = tls is not None
        self._is_direct = self._encryption.changes_nothing
        """Whether the bytes bypass `_encryption`, for speed."""
        self._parser = parser or ReplyParser()
        self.outgoing = bytearray()
        self._replies: deque[ReceivedReply] = deque()
        self._sent = RequestBytes(connected)
        self._has_last_requests = False

    def close(self) -> None:
        self._socket.close()

    def certificate(self) -> Certificate | None:
        """Returns the server's certificate; None without TLS, and during the handshake."""
        session = self._encryption.session
        return session.certificate() if session is not None and session.is_established else None

    def interrupt(self) -> None:
        """Makes the connection fail, as if the server had closed it. Its user must close it."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def probe_often(self) -> None:
        """Makes the kernel end the connection within 15 s after the network has lost it."""
        if self._socket.family != socket.AF_UNIX:
            with contextlib.suppress(OSError):  # macOS, after a reset
                keep_alive(self._socket, idle_s=10, interval_s=1, probes=5)

    def send_last(self, commands: Iterable[Sequence[bytes]]) -> None:
        """Sends final commands, as far as possible without blocking. `abort` won't drop them."""
        self._has_last_requests = True
        with contextlib.suppress(OSError):
            self.queue(commands)
            self.flush()

    def abort(self) -> None:
        """Closes the connection, and drops the bytes that have not reached the server."""
        if not self._has_last_requests:
            drop_unacknowledged(self._socket)
        self.close()

    # ------------------------------------------------------------------ methods that wait

    def shake_hands(self) -> None:
        """Completes the TLS handshake, if there is one. Call this before sending commands."""
        self.send([])
        while self._encryption.is_in_handshake:
            self._wait(select.POLLIN)
            self._read(_REPLY_BYTES)  # no plain text comes before the first request
            self._wait_until_sent()

    def call(self, commands: Sequence[Sequence[bytes]]) -> list[Any]:
        """Returns the reply to each command, errors included."""
        self.send(commands)
        return self.replies(len(commands))

    def send(self, commands: Iterable[Sequence[bytes]]) -> None:
        self.queue(commands)
        self._wait_until_sent()

    def replies(self, count: int) -> list[Any]:
        """Returns the next replies."""
        while len(self._replies) < count:
            self._replies += self._parser.receive(self.receive(_REPLY_BYTES))
        return [self._replies.popleft() for _ in range(count)]

    def receive(self, max_bytes: int = _STREAM_BYTES) -> bytes:
        """Returns the next plain text, unparsed."""
        plain = b""
        while not plain:
            self._wait(select.POLLIN)
            plain = self._read(max_bytes)
            if not plain:  # the bytes may have released a login
                self._wait_until_sent()
        return plain

    def _wait_until_sent(self) -> None:
        self.flush()
        while self.outgoing:
            self._wait(select.POLLOUT)
            self.flush()

    def _wait(self, events: int) -> None:
        if self.fileno() < 0:
            raise ConnectionAbortedError("the connection is closed")
        poll = select.poll()
        poll.register(self, events)
        if not poll.poll(None if self.timeout_s is None else self.timeout_s * 1000):
            raise TimeoutError(self._timeout_text(events))

    def _timeout_text(self, events: int) -> str:
        """Returns the timeout message that a standard library socket would give."""
        if not self._is_encrypted:
            return "timed out"
        if self._encryption.is_in_handshake:
            return "The handshake operation timed out"
        return f"The {'read' if events == select.POLLIN else 'write'} operation timed out"

    # ------------------------------------------------------------------ methods that never wait

    def fileno(self) -> int:
        return self._socket.fileno()

    def distance_us(self) -> int:
        """Returns the network's round-trip time to the server; 0 if it is unknown."""
        return round_trip_us(self._socket)

    def queue(self, commands: Iterable[Sequence[bytes]]) -> None:
        """Adds commands for `flush` to send."""
        data = encode_commands(commands)
        if not self._is_direct:
            data = self._encryption.send(data)
        self.outgoing += data
        self._sent.add(len(data))

    def flush(self) -> None:
        """Sends as many of the queued bytes as the socket accepts."""
        try:
            while self.outgoing and (sent := self._socket.send(self.outgoing)):
                del self.outgoing[:sent]
        except _WOULD_BLOCK:
            pass

    def take_replies(self) -> list[Any] | None:
        """Reads once, and returns the replies that are complete; None if no byte has arrived."""
        try:
            plain = self._read(_REPLY_BYTES)
        except _WOULD_BLOCK:
            return None
        self._sent.note_reply()
        return self._parser.receive(plain)

    def take_progress(self) -> bool:
        """Returns whether the server has acknowledged more bytes since the last call or reply."""
        return self._sent.have_moved(waiting=len(self.outgoing))

    def _read(self, max_bytes: int) -> bytes:
        data = self._socket.recv(max_bytes)
        if not data:
            if self._encryption.is_in_handshake:
                raise ConnectionAbortedError("TLS/SSL connection has been closed (EOF)")
            raise ConnectionResetError("it has closed the connection")
        if self._is_direct:
            return data
        plain, answer = self._encryption.receive(data)
        self._is_direct = self._encryption.changes_nothing
        if answer:
            self.outgoing += answer
            self._sent.add(len(answer))
        return plain
