"""Makes the TLS contexts of a node from its files, and checks that they work."""

import ssl
from pathlib import Path
from typing import NamedTuple, NoReturn

from cryptography import x509

from quorate.protocol.status import CertificateStatus
from quorate.runtime.files.system_errors import cause_of
from quorate.runtime.tls.certificate_authority import parse_revocation_lists
from quorate.runtime.tls.certificate_statuses import certificate_statuses
from quorate.runtime.tls.session import TlsSession, describe_distrust, describe_failure
from quorate.runtime.tls_settings import CertificateError, TlsFiles
from quorate.wire.peer_certificate import Certificate, Serial

_DAMAGE = (ValueError, TypeError, KeyError, x509.InvalidVersion)
"""What `cryptography` raises for a damaged file. It parses a name only when that is used."""


class TlsContexts(NamedTuple):
    """The contexts and facts from one reading of the files.

    Attributes:
        from_clients: accepts clients.
        from_browsers: accepts clients of the HTTP port, also without a certificate.
        from_peers: accepts other nodes.
        to_peers: connects to other nodes. It checks no name: see `wire.peer_certificate`.
        as_client: connects to the client ports of other nodes.
        own: the certificate of this node.
        revoked: the serial numbers of revoked certificates.
        statuses: when each certificate expires, that of this node first.
    """

    from_clients: ssl.SSLContext
    from_browsers: ssl.SSLContext
    from_peers: ssl.SSLContext
    to_peers: ssl.SSLContext
    as_client: ssl.SSLContext
    own: Certificate
    revoked: frozenset[Serial]
    statuses: tuple[CertificateStatus, ...]


def load_contexts(files: TlsFiles, *, authenticates_clients: bool) -> TlsContexts:
    """Reads the files.

    Raises:
        CertificateError: one cannot be used, or a node with the same files would refuse this one.
    """
    presented, trusted = _certificates(files.cert), _certificates(files.ca)
    revoked, revocations = (set(), []) if files.crl is None else _revocations(files.crl)
    from_clients, from_peers = _context(files, is_server=True), _context(files, is_server=True)
    to_peers, as_client = _context(files, is_server=False), _context(files, is_server=False)
    to_peers.check_hostname = False
    if not authenticates_clients:
        from_clients.verify_mode = ssl.CERT_NONE
    from_browsers = _context(files, is_server=True)
    from_browsers.verify_mode = ssl.CERT_OPTIONAL if authenticates_clients else ssl.CERT_NONE
    own = _handshake_with_itself(TlsSession(to_peers), TlsSession(from_peers), files)
    statuses = certificate_statuses(
        files, presented, trusted, revocations, authenticates_clients=authenticates_clients
    )
    return TlsContexts(
        from_clients,
        from_browsers,
        from_peers,
        to_peers,
        as_client,
        own,
        frozenset(revoked),
        tuple(statuses),
    )


def _context(files: TlsFiles, *, is_server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_REQUIRED
    # An intermediate authority can be trusted without trusting its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    # Renegotiation would be a handshake outside of the budget. Tickets skip checks of certificates.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    if is_server:
        context.num_tickets = 0
    if files.crl is not None:
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    for path in filter(None, (files.ca, files.crl)):
        try:
            context.load_verify_locations(path)
        except OSError as error:
            raise CertificateError(f"cannot use {path}: {error.strerror}") from error
    _load_key(context, files)
    return context


def _load_key(context: ssl.SSLContext, files: TlsFiles) -> None:
    def refuse_pass_phrase() -> NoReturn:  # OpenSSL would ask at the terminal
        raise CertificateError(f"{files.key} has a pass phrase: remove it with `openssl pkey`")

    if b"PRIVATE KEY-----" not in _read(files.key):
        raise CertificateError(f"{files.key} holds no private key in PEM format")
    try:
        context.load_cert_chain(files.cert, files.key, password=refuse_pass_phrase)
    except OSError as error:
        problem = f"cannot use {files.cert} with the key {files.key}: {error.strerror}"
        if getattr(error, "reason", "") in {"KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"}:
            problem = f"{files.key} is not the key of the certificate {files.cert}"
        raise CertificateError(problem) from error


def _handshake_with_itself(client: TlsSession, server: TlsSession, files: TlsFiles) -> Certificate:
    """Returns the node's certificate as other nodes see it, after a handshake in memory."""
    try:
        while not (client.is_established and server.is_established):
            client.shake_hands(server.take_output())
            server.shake_hands(client.take_output())
    except ssl.SSLCertVerificationError as error:
        raise CertificateError(f"{files.cert} is {describe_distrust(error)}") from error
    except ssl.SSLError as error:
        raise CertificateError(f"cannot use {files.cert}: {describe_failure(error)}") from error
    return server.certificate()


def _certificates(path: Path) -> list[x509.Certificate]:
    content = _read(path)
    try:
        certificates = x509.load_pem_x509_certificates(content)
        for held in certificates:  # shows damage in the parts that are parsed at their first use
            _ = held.subject.rfc4514_string(), held.issuer.rfc4514_string()
            _ = held.not_valid_before_utc, held.not_valid_after_utc
    except _DAMAGE as error:
        raise CertificateError(f"{path} has to hold certificates in PEM format") from error
    return certificates


def _revocations(path: Path) -> tuple[set[Serial], list[x509.CertificateRevocationList]]:
    """Returns the revoked certificates, and the lists in this file."""
    content = _read(path)
    problem = f"{path} has to hold lists of revocations (version 2) in PEM format, and nothing else"
    if b"CERTIFICATE-----" in content:  # OpenSSL would trust a certificate there
        raise CertificateError(problem)
    revoked: set[Serial] = set()
    try:
        lists = parse_revocation_lists(content)
        for revocations in lists:
            issuer = frozenset(str(part.value) for part in revocations.issuer)
            revoked.update(Serial(issuer, entry.serial_number) for entry in revocations)
            _ = revocations.issuer.rfc4514_string()
            _ = revocations.last_update_utc, revocations.next_update_utc
    except _DAMAGE as error:
        raise CertificateError(problem) from error
    return revoked, lists


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise CertificateError(f"cannot read {path}: {cause_of(error)}") from error
