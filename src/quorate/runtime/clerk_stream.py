"""The bytes of one connection of a Clerk, with or without TLS.

Both Clerks encrypt here, and not in a socket or transport. So they count the same bytes as the
system does, which tells them whether a large request still moves on a slow line.
"""

import contextlib
import ssl

from quorate.clerk.addresses import parse_address
from quorate.wire.resp_client import ReceivedReply, ReplyParser

_RECORD_BYTES = 16 * 1024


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
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._unsent = bytearray()

    def send(self, requests: bytes) -> bytes:
        self._unsent += requests
        with contextlib.suppress(ssl.SSLWantReadError):
            while self._unsent:
                self._tls.do_handshake()
                del self._unsent[: self._tls.write(self._unsent)]
        return self._outgoing.read()

    def receive(self, data: bytes) -> tuple[list[ReceivedReply], bytes]:
        self._incoming.write(data)
        records = []
        with contextlib.suppress(ssl.SSLWantReadError):
            self._tls.do_handshake()
            while self._incoming.pending and (record := self._tls.read(_RECORD_BYTES)):
                records.append(record)
        return self._parser.receive(b"".join(records)), self.send(b"")


Stream = PlainStream | TlsStream


def stream_to(server: str, tls: ssl.SSLContext | None) -> Stream:
    return PlainStream() if tls is None else TlsStream(tls, parse_address(server).certified_name)
