"""Protects what a client connection sends, without I/O.

Clients encrypt here, instead of using a TLS socket or transport, so that they count the same bytes
as the kernel. Comparing the client's count of sent bytes with the kernel's send queue shows whether
a large request is still making progress on a slow network.

A user who forgets the TLS option must not reveal a password. So a plaintext connection beyond
loopback sends `RESET` first, and holds its login until the reply shows that the server accepts
plain text. Only the first request is checked: every client starts with `AUTH` if it has a login,
and waits for the replies to its handshake before it sends an application's commands.
"""

import enum
import re
import ssl
from typing import Final

from quorate.protocol.addresses import is_loopback, parse_address
from quorate.runtime.tls.session import TlsSession

_LOGIN: Final = re.compile(rb"\*\d+\r\n\$4\r\nAUTH\r\n")
_RESET: Final = b"*1\r\n$5\r\nRESET\r\n"
"""It changes nothing on a new connection, and unlike `PING`, it needs no login."""
_ACCEPTANCE: Final = re.compile(rb"(\+|-(?!ERR |DENIED )|-ERR .*(RESET|[Cc]ommand)).*\r\n")
"""Servers reject a connection with `ERR` or `DENIED`. An embedded node or an old Redis rejects only
the command, which shows that it has read the plain text.
"""
_PARTIAL_LINE: Final = re.compile(rb"[+-].{0,1024}")


class _PlainText(enum.Enum):
    """What is known about sending a password to the server without TLS."""

    UNKNOWN = enum.auto()
    ASKED = enum.auto()
    ALLOWED = enum.auto()
    REJECTED = enum.auto()


class Encryption:
    """Encrypts requests for the socket, and decrypts the bytes received from the socket.

    The first `send` starts the handshake. Requests are buffered until the handshake has verified
    the server. `send` and `receive` can raise `ssl.SSLError`. If a server rejects plain text,
    nothing more is sent, and `receive` returns the rejection as if it answered the login.

    Args:
        server: `HOST:PORT`. The server's certificate must name the host.
        tls: None for plain text.
        may_log_in: whether the socket is protected or checked already, so it needs no `RESET`.
    """

    def __init__(
        self, server: str, tls: ssl.SSLContext | None, *, may_log_in: bool = False
    ) -> None:
        self.session = (
            None if tls is None else TlsSession(tls, parse_address(server).certified_name)
        )
        self._unsent = b""
        may_log_in = may_log_in or is_loopback(server)
        self._plain_text = _PlainText.ALLOWED if may_log_in else _PlainText.UNKNOWN
        self._first_reply = b""

    @property
    def changes_nothing(self) -> bool:
        """Whether `send` and `receive` may be skipped from now on."""
        return self.session is None and self._plain_text is _PlainText.ALLOWED

    @property
    def is_in_handshake(self) -> bool:
        return self.session is not None and not self.session.is_established

    def send(self, requests: bytes) -> bytes:
        """Returns the bytes for the socket."""
        session = self.session
        if session is None:
            return self._send_plain(requests)
        if session.is_established:
            return session.encrypt(requests)
        self._unsent += requests
        return self._shake_hands(session, b"")

    def receive(self, data: bytes) -> tuple[bytes, bytes]:
        """Returns the newly decrypted text, and any handshake bytes to send back."""
        session, answer = self.session, b""
        if session is None:
            return self._receive_plain(data)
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

    def _send_plain(self, requests: bytes) -> bytes:
        if self._plain_text is _PlainText.UNKNOWN and requests:
            if _LOGIN.match(requests):
                self._plain_text, self._unsent = _PlainText.ASKED, requests
                return _RESET
            self._plain_text = _PlainText.ALLOWED
        if self._plain_text is _PlainText.ALLOWED:
            return requests
        self._unsent += requests
        return b""

    def _receive_plain(self, data: bytes) -> tuple[bytes, bytes]:
        if self._plain_text is not _PlainText.ASKED:
            return data, b""
        reply = self._first_reply = self._first_reply + data
        if _PARTIAL_LINE.fullmatch(reply):
            return b"", b""
        requests, self._unsent = self._unsent, b""
        if _ACCEPTANCE.fullmatch(reply):
            self._plain_text = _PlainText.ALLOWED
            return b"", requests
        self._plain_text = _PlainText.REJECTED
        return reply, b""
