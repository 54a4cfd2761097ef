"""TLS for a client connection, without I/O.

Clients encrypt here, instead of using a TLS socket or transport, so that they count the same bytes
as the kernel. Comparing the client's count of sent bytes with the kernel's send queue shows whether
a large request is still making progress on a slow network.
"""

import ssl

from quorate.protocol.addresses import parse_address
from quorate.runtime.tls.session import TlsSession


class Encryption:
    """Encrypts requests for the socket, and decrypts the bytes received from the socket.

    The first `send` starts the handshake. Requests are buffered until the handshake has verified
    the server. `send` and `receive` can raise `ssl.SSLError`.

    Args:
        server: `HOST:PORT`. The server's certificate must name the host.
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
        """Returns the newly decrypted text, and any handshake bytes to send back."""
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
