"""The bytes of one connection of a Clerk or of `ask`, with or without TLS.

Both Clerks encrypt here, and not in a socket or transport. So they count the same bytes as the
system does, which tells them whether a large request still moves on a slow line.
"""

import ssl

from quorate.protocol.addresses import parse_address
from quorate.runtime.tls.session import TlsSession
from quorate.wire.resp_client import ReceivedReply, ReplyParser


class PlainStream:
    """Requests and replies in plain text."""

    def __init__(self) -> None:
        self._parser = ReplyParser()

    def send(self, requests: bytes) -> bytes:
        """Returns the bytes for the socket."""
        return requests

    def receive(self, data: bytes) -> tuple[list[ReceivedReply], bytes]:
        """Returns the replies that these bytes complete, and bytes for the socket.

        Raises:
            ProtocolError: the server has sent something else.
        """
        return self._parser.receive(data), b""


class TlsStream:
    """Does as `PlainStream`, but can also raise `ssl.SSLError`.

    The first requests start the handshake, and wait until it has proved the server.
    """

    def __init__(self, context: ssl.SSLContext, host: str) -> None:
        self._parser = ReplyParser()
        self._session = TlsSession(context, host)
        self._unsent = b""

    @property
    def is_established(self) -> bool:
        """Whether the handshake is over."""
        return self._session.is_established

    def send(self, requests: bytes) -> bytes:
        if self._session.is_established:
            return self._session.encrypt(requests)
        self._unsent += requests
        return self._shake_hands(b"")

    def receive(self, data: bytes) -> tuple[list[ReceivedReply], bytes]:
        answer = b""
        if not self._session.is_established:
            answer, data = self._shake_hands(data), b""
        plain = self._session.decrypt(data) if self._session.is_established else b""
        return self._parser.receive(plain), answer

    def _shake_hands(self, data: bytes) -> bytes:
        self._session.shake_hands(data)
        output = self._session.take_output()
        if self._session.is_established:
            output += self._session.encrypt(self._unsent)
            self._unsent = b""
        return output


Stream = PlainStream | TlsStream


def stream_to(server: str, tls: ssl.SSLContext | None) -> Stream:
    return PlainStream() if tls is None else TlsStream(tls, parse_address(server).certified_name)
