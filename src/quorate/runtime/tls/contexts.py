"""Builds a node's TLS contexts from its files, and tests them with an in-memory handshake.

A node may have a second, *public* certificate for clients and browsers. However, other nodes also
connect to the client port, and they trust only the cluster's CA. They offer `NODE_PROTOCOL` in
their ClientHello, and are given the node's own certificate instead.
"""

import ssl
from pathlib import Path
from typing import NamedTuple, Self

from cryptography import x509

from quorate.protocol.status import CertificateStatus
from quorate.runtime.tls.chains import (
    CurrentTrust,
    Diagnosis,
    certificate_statuses,
    chain_of,
    parse_certificates,
    public_statuses,
)
from quorate.runtime.tls.failures import describe_failure
from quorate.runtime.tls.loading import KeyPair, PemFile, Trust
from quorate.runtime.tls.session import NODE_PROTOCOL, TlsSession
from quorate.runtime.tls_settings import CertificateError, TlsFiles
from quorate.wire.peer_certificate import Certificate


class TlsContexts(NamedTuple):
    """The contexts and certificate details from one load of the TLS files."""

    from_clients: ssl.SSLContext
    from_nodes: ssl.SSLContext
    """Accepts other nodes at the client port; `from_clients` itself if there is no public
    certificate."""
    from_browsers: ssl.SSLContext
    """Accepts clients on the HTTP port, even if they have no certificate."""
    from_peers: ssl.SSLContext
    to_peers: ssl.SSLContext
    """Connects to other nodes, without a host name check; see `wire.peer_certificate`."""
    as_client: ssl.SSLContext
    """Connects to the client ports of other nodes."""
    own: Certificate
    """The certificate of this node."""
    public: Certificate
    """The certificate that clients see."""
    trust: CurrentTrust
    statuses: tuple[CertificateStatus, ...]
    """The expiry of each certificate, starting with this node's."""


class _Presented(NamedTuple):
    """A key and its chain, with each certificate followed by its issuer as TLS 1.2 requires."""

    pair: KeyPair
    certificates: list[x509.Certificate]

    @classmethod
    def read(cls, cert: Path, key: Path) -> Self:
        pair = KeyPair.read(cert, None if key == cert else key)
        blocks = dict(zip(parse_certificates(cert, pair.chain), pair.chain, strict=True))
        own, *others = blocks
        if any(each.issuer == own.subject != each.subject for each in others):
            raise CertificateError(
                f"{key} is not the key of the certificate {cert}, but that of an authority above "
                f"it, {own.subject.rfc4514_string()}: keep that key off the nodes"
            )
        ordered = [*dict.fromkeys([*chain_of([*blocks], trusted=()), *blocks])]
        return cls(pair._replace(chain=[blocks[each] for each in ordered]), ordered)


def load_contexts(files: TlsFiles, *, authenticates_clients: bool) -> TlsContexts:
    """Reads the TLS files and builds the contexts.

    Raises:
        CertificateError: a file is unusable, or a peer with the same files would reject this node.
    """
    node, trust = _Presented.read(files.cert, files.key), Trust.read(files.ca, files.crl)
    current = CurrentTrust(trust)
    trusted = current.authorities

    from_peers, to_peers = _accepting(trust, node, ssl.CERT_REQUIRED), _connecting(trust, node)
    to_peers.check_hostname = False
    diagnosis = Diagnosis(files.cert, node.certificates, files.ca, trusted, is_public=False)
    own = _shake_hands(to_peers, from_peers, files.cert, diagnosis)
    statuses = [
        *certificate_statuses(
            files,
            node.certificates,
            trusted,
            current.revocations,
            authenticates_clients=authenticates_clients,
        )
    ]

    of_clients = ssl.CERT_REQUIRED if authenticates_clients else ssl.CERT_NONE
    of_browsers = ssl.CERT_OPTIONAL if authenticates_clients else ssl.CERT_NONE
    public, seen = node, own
    from_clients = from_nodes = _accepting(trust, node, of_clients)
    if files.public_cert is not None:
        public = _Presented.read(files.public_cert, files.public_key or files.public_cert)
        seen = _check_public(trust, public)
        statuses += public_statuses(files.public_cert, public.certificates)
        from_clients = _accepting(trust, public, of_clients)
    as_client = _connecting(trust, node)
    as_client.set_alpn_protocols([NODE_PROTOCOL])
    return TlsContexts(
        from_clients,
        from_nodes,
        _accepting(trust, public, of_browsers),
        from_peers,
        to_peers,
        as_client,
        own,
        seen,
        current,
        tuple(statuses),
    )


def _accepting(trust: Trust, own: _Presented, verify_mode: ssl.VerifyMode) -> ssl.SSLContext:
    context = _context(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), trust, own)
    context.verify_mode = verify_mode
    context.num_tickets = 0
    return context


def _connecting(trust: Trust, own: _Presented) -> ssl.SSLContext:
    return _context(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), trust, own)


def _context(context: ssl.SSLContext, trust: Trust, own: _Presented) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Renegotiation would bypass the time budget for handshakes. Session tickets would bypass
    # certificate checks.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    trust.load_into(context)
    own.pair.load_into(context)
    return context


def _check_public(trust: Trust, public: _Presented) -> Certificate:
    """Connects as a client that trusts the certificate's signer, or else the certificate itself.

    The authorities that the real clients trust are not known here.
    """
    path = public.pair.path
    anchor = min(1, len(chain_of(public.certificates, trusted=())) - 1)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    Trust(PemFile(path, [public.pair.chain[anchor]]), None).load_into(client)
    trusted = [public.certificates[anchor]]
    diagnosis = Diagnosis(path, public.certificates, path, trusted, is_public=True)
    seen = _shake_hands(client, _accepting(trust, public, ssl.CERT_NONE), path, diagnosis)
    if not seen.names and not seen.addresses:
        raise CertificateError(
            f"{path} is for no host: issue it with a subjectAltName, since browsers and most "
            "clients ignore the common name"
        )
    return seen


def _shake_hands(
    connecting: ssl.SSLContext, accepting: ssl.SSLContext, cert: Path, diagnosis: Diagnosis
) -> Certificate:
    """Returns the accepting side's certificate as others see it, after a handshake in memory."""
    client, server = TlsSession(connecting), TlsSession(accepting)
    try:
        while not (client.is_established and server.is_established):
            client.shake_hands(server.take_output())
            server.shake_hands(client.take_output())
    except ssl.SSLCertVerificationError as error:
        raise CertificateError(diagnosis.explain(error)) from error
    except ssl.SSLError as error:
        raise CertificateError(f"cannot use {cert}: {describe_failure(error)}") from error
    return client.certificate()
