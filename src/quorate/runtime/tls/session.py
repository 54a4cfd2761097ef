"""TLS of one connection, without I/O: bytes of the socket to plain text, and back.

The TLS transports of the event loops do not fit a node. They take 256 KiB for each connection,
cannot close one direction alone, and start each handshake at once. With a session, a protocol keeps
its plain transport, and so its flow control.
"""

import contextlib
import ssl
from typing import Any, Final

from quorate.wire.peer_certificate import Certificate, Serial

RECORD_BYTES: Final = 16 * 1024
"""The most plain text in one record (RFC 8446 §5.1).

OpenSSL's buffers never shrink, so they get no more than this at a time.
"""
MAX_BYTES_WITHOUT_DATA: Final = 4 * RECORD_BYTES
"""Records without data, such as changes of keys, take time that no other limit counts."""

WRONG_TIME: Final = (9, 10)  # X509_V_ERR_CERT_NOT_YET_VALID, X509_V_ERR_CERT_HAS_EXPIRED
_NO_REVOCATION_LIST: Final = (3, 8, 11, 12)  # missing, badly signed, not yet valid, expired
UNKNOWN_AUTHORITY: Final = (2, 7, 18, 19, 20, 21)  # no chain of signatures leads to a trusted one
_WRONG_PURPOSE: Final = 26


class TlsSession:
    """One end of a connection. After an `ssl.SSLError`, send `take_output` and close it.

    Args:
        context: a server's or a client's TLS context.
        server_hostname: the name that a client expects in the certificate.

    Attributes:
        is_established: the handshake is over.
        has_ended: the other side has said that it sends no more.
    """

    def __init__(self, context: ssl.SSLContext, server_hostname: str | None = None) -> None:
        self.is_established = False
        self.has_ended = False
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
        except (UnicodeDecodeError, ssl.SSLError):  # OpenSSL accepts names that Python cannot read
            return Certificate()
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


def is_about_certificate(error: ssl.SSLError) -> bool:
    """Whether one side does not trust the certificate of the other."""
    reason = str(getattr(error, "reason", ""))
    return "CERTIFICATE" in reason or reason.endswith(("ALERT_UNKNOWN_CA", "ALERT_DECRYPT_ERROR"))


def describe_failure(error: ssl.SSLError) -> str:
    """Returns what has failed with the other side. The same cause always has the same text."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is {describe_distrust(error)}"
    reason = str(getattr(error, "reason", None) or error.strerror).lower().replace("_", " ")
    if reason == "peer did not return a certificate":
        return "it has no certificate"
    alert = reason.partition(" alert ")[2]
    if "certificate" in alert or alert == "unknown ca":
        return f"it does not trust the certificate of this node ({alert})"
    return f"TLS has failed ({reason})"


def describe_distrust(error: ssl.SSLCertVerificationError) -> str:
    """Returns why a certificate is not trusted, and what to do."""
    advice = "replace it"
    if error.verify_code in WRONG_TIME:
        advice = "renew it, or correct the clock"
    elif error.verify_code in UNKNOWN_AUTHORITY:
        advice = (
            "it needs the signature of an authority that this node trusts, and the certificates "
            "of intermediate authorities behind it in its file"
        )
    elif error.verify_code in _NO_REVOCATION_LIST:
        advice = "this node needs a current list of revocations from each authority"
    elif error.verify_code == _WRONG_PURPOSE:
        advice = "that of a node has to allow both serverAuth and clientAuth"
    return f"not trusted ({error.verify_message}): {advice}"
