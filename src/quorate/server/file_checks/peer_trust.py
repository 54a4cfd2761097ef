"""Tries a TLS handshake with another node. Open links outlive a change of certificates."""

import socket
import ssl

from quorate.protocol.addresses import parse_address
from quorate.runtime.tls.failures import describe_failure, is_about_certificate

TIMEOUT_S = 5.0


def why_distrusted(context: ssl.SSLContext, address: str) -> str:
    """Returns why a new link would fail; empty unless a certificate is the reason.

    It blocks. It sends no hello, so the other node's links stay as they are.
    """
    host, port = parse_address(address)
    try:
        with (
            socket.create_connection((host, port), timeout=TIMEOUT_S) as plain,
            context.wrap_socket(plain) as connection,
        ):
            # In TLS 1.3 a client's handshake ends before the server has checked its certificate
            # (RFC 8446 §2). So this waits for an alert, or for the end of the connection.
            socket.socket.shutdown(connection, socket.SHUT_WR)
            connection.recv(1)
    except ssl.SSLError as error:
        return describe_failure(error) if is_about_certificate(error) else ""
    except (OSError, UnicodeError):  # the links themselves report a node that cannot be reached
        pass
    return ""
