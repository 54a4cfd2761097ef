"""Sans-I/O TLS for one connection: converts between socket bytes and plaintext.

The event loops' TLS transports do not suit a node. They use 256 KiB per connection, do not support
half-close, and start every handshake immediately. With a `TlsSession`, an asyncio protocol keeps
its plain transport and that transport's flow control.
"""

import contextlib
import ssl
import struct
from typing import Any, Final

from quorate.wire.peer_certificate import Certificate, Serial

REQUIRED_CHECKS: Final = ssl.VERIFY_X509_PARTIAL_CHAIN
"""An intermediate authority can be trusted without trusting its root."""
OMITTED_CHECKS: Final = ssl.VERIFY_X509_STRICT
"""Python's default. It rejects many CAs that were created with `openssl`."""

RECORD_BYTES: Final = 16 * 1024
"""The maximum plaintext size of one record (RFC 8446 §5.1).

OpenSSL's buffers never shrink, so data is passed to them in chunks of at most this size.
"""
MAX_BYTES_WITHOUT_DATA: Final = 4 * RECORD_BYTES
"""Limits records without data, such as key updates. No other limit covers their CPU time."""

NODE_PROTOCOL: Final = "quorate-node"
"""The ALPN name (RFC 7301) that nodes offer on each other's client ports. It grants no rights."""
_RECORD_HEADER_BYTES: Final = 5


class TlsSession:
    """One end of a connection. After an `ssl.SSLError`, send `take_output` and close it.

    Args:
        server_hostname: the name that a client expects in the certificate.
    """

    def __init__(self, context: ssl.SSLContext, server_hostname: str | None = None) -> None:
        self.is_established = False
        """Whether the handshake is complete."""
        self.has_ended = False
        """Whether the other side has announced that it will send no more data."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        is_server = server_hostname is None and context.protocol == ssl.PROTOCOL_TLS_SERVER
        self._tls = context.wrap_bio(self._incoming, self._outgoing, is_server, server_hostname)
        self._bytes_without_data = 0

    def shake_hands(self, data: bytes) -> bool:
        """Continues the handshake; returns `is_established`. Later data waits for `decrypt`."""
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self.is_established = True
        return True

    def take_output(self) -> bytes:
        """Returns the next bytes of the handshake, or the alert that reports an error."""
        return self._outgoing.read()

    @property
    def has_certificate(self) -> bool:
        """Whether the other side has shown a certificate, which is then verified."""
        return self._tls.getpeercert(binary_form=True) is not None

    def certificate(self) -> Certificate:
        """Returns the verified certificate of the other side; an empty one if it has none."""
        try:
            fields: dict[str, Any] = self._tls.getpeercert() or {}
        except UnicodeDecodeError, ssl.SSLError:  # OpenSSL accepts names that Python cannot read
            fields = {}
        held: dict[str, list[str]] = {"URI": [], "DNS": [], "IP Address": []}
        for kind, value in fields.get("subjectAltName", ()):
            if kind in held:
                held[kind].append(value)
        issuer = frozenset([value for part in fields.get("issuer", ()) for _, value in part])
        return Certificate(
            uris=tuple(held["URI"]),
            names=tuple(held["DNS"]),
            addresses=tuple(held["IP Address"]),
            serial=Serial(issuer, int(fields.get("serialNumber", "0"), 16)),
            chain=tuple(self._tls.get_unverified_chain()),
            authority=b"".join(self._tls.get_verified_chain()[-1:]),
        )

    def decrypt(self, data: bytes | memoryview) -> bytes:
        """Returns the plain text of all records that are complete now."""
        if len(data) > RECORD_BYTES:
            return b"".join([self.decrypt(part) for part in _parts(data)])
        if self.has_ended:
            return b""
        incoming = self._incoming
        incoming.write(data)
        plain = b""
        try:
            while incoming.pending and not self.has_ended:
                record = self._tls.read(RECORD_BYTES)
                self.has_ended = not record
                plain += record
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.has_ended = True
        self._bytes_without_data = 0 if plain else self._bytes_without_data + len(data)
        if self._bytes_without_data + self._outgoing.pending > MAX_BYTES_WITHOUT_DATA:
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, "too many records without data")
        return plain

    def encrypt(self, data: bytes | memoryview) -> bytes:
        """Returns the bytes to send; none after `finish` or an error."""
        if len(data) > RECORD_BYTES:
            return b"".join([self.encrypt(part) for part in _parts(data)])
        try:
            self._tls.write(data)
        except ssl.SSLError:
            return b""
        return self._outgoing.read()

    def finish(self) -> bytes:
        """Returns the closing alert for the other side; later calls return nothing."""
        with contextlib.suppress(ssl.SSLError):  # its answer is not awaited
            self._tls.unwrap()
        return self._outgoing.read()


def _parts(data: bytes | memoryview) -> list[memoryview]:
    view = memoryview(data)
    return [view[start : start + RECORD_BYTES] for start in range(0, len(view), RECORD_BYTES)]


def has_whole_record(data: bytes) -> bool:
    """Whether the first record of a connection has arrived."""
    size = int.from_bytes(data[3:_RECORD_HEADER_BYTES])
    return len(data) >= _RECORD_HEADER_BYTES + min(size, RECORD_BYTES)


def is_from_node(hello: bytes) -> bool | None:
    """Whether a connection's first bytes offer `NODE_PROTOCOL`; None until a record is complete.

    Python lets a server choose its certificate by the host name, but not by ALPN.
    """
    if not has_whole_record(hello):
        return None
    name = NODE_PROTOCOL.encode()
    # The fields are the extension type (16), its length, the list length and the name length.
    return struct.pack(">HHHB", 16, len(name) + 3, len(name) + 1, len(name)) + name in hello
