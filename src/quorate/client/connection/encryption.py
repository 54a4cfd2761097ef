"""The TLS of a client's connection, without I/O.

Clients encrypt here, and not in a socket or transport. That way they count the same bytes as the
kernel, which shows whether a large request is still progressing on a slow network.
"""

import ssl

from quorate.protocol.addresses import parse_address
from quorate.runtime.tls.session import TlsSession


class Encryption:
    """Turns requests into bytes for the socket, and its bytes into plain text.

    The first `send` starts the handshake, and requests wait until it has verified the server. Both
    methods can raise `ssl.SSLError`.

    Args:
        server: `HOST:PORT`; its certificate has to name the host.
        tls: None for plain text.
    """

    def __init__(self, server: str, tls: ssl.SSLContext | None) -> None:
        self._session = (
            None if tls is None else TlsSession(tls, parse_address(server).certified_name)
        )
        self._unsent = b""

    @property
    def is_in_handshake(self) -> bool:
        return self._session is not None and not self._session.is_established

    def send(self, requests: bytes) -> bytes:
        """Returns the bytes for the socket."""
        session = self._session
        if session is None:
            return requests
        if session.is_established:
            return session.encrypt(requests)
        self._unsent += requests
        return self._shake_hands(session, b"")

    def receive(self, data: bytes) -> tuple[bytes, bytes]:
        """Returns the plain text that these bytes complete, and bytes for the socket."""
        session, answer = self._session, b""
        if session is None:
            return data, answer
        if not session.is_established:
            answer, data = self._shake_hands(session, data), b""
        return session.decrypt(data) if session.is_established else b"", answer

    def _shake_hands(self, session: TlsSession, data: bytes) -> bytes:
        session.shake_hands(data)
        output = session.take_output()
        if session.is_established:
            output += session.encrypt(self._unsent)
            self._unsent = b""
        return output
