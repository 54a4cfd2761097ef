"""Determines which certificates a node depends on, and when to warn that they expire."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from msgspec.structs import replace

from quorate.protocol.status import EXPIRY_WARNING_MS, CertificateStatus
from quorate.runtime.tls.chains import chain_of
from quorate.runtime.tls_settings import TlsFiles

_LAST_SHARE = 5
"""Agents renew with a third or a quarter of the lifetime left, so the last fifth is overdue."""
_LONGEST_AUTOMATIC = timedelta(days=3)
"""A certificate of `quorate cert` that lasts longer is assumed to be renewed by hand."""
_OWN_AUTHORITY = "CN=Quorate authority "
_MILLISECOND = timedelta(milliseconds=1)


def certificate_statuses(
    files: TlsFiles,
    presented: Sequence[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    revocations: Sequence[x509.CertificateRevocationList],
    *,
    authenticates_clients: bool,
) -> Iterator[CertificateStatus]:
    """Describes the contents of `files.cert`, `files.ca` and `files.crl`, in this order.

    Each other node watches its own chain. But any authority may have signed for clients.
    """
    for status in _describe(files, presented, trusted, revocations):
        is_watched = status.is_needed or authenticates_clients
        yield status if is_watched else replace(status, warning_ms=0)


def public_statuses(
    file: Path, presented: Sequence[x509.Certificate]
) -> Iterator[CertificateStatus]:
    """Describes the public certificate and its signer. Clients may not need those above it."""
    for kind, held in zip(("public", "authority"), chain_of(presented, ()), strict=False):
        period = held.not_valid_before_utc, held.not_valid_after_utc
        yield _status(kind, held.subject, held.issuer, file, period, is_needed=True)


def _describe(
    files: TlsFiles,
    presented: Sequence[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    revocations: Sequence[x509.CertificateRevocationList],
) -> Iterator[CertificateStatus]:
    chain = chain_of(presented, trusted)
    for file, certificates in ((files.cert, presented), (files.ca, trusted)):
        for position, held in enumerate(certificates):
            kind = "node" if certificates is presented and position == 0 else "authority"
            period = held.not_valid_before_utc, held.not_valid_after_utc
            yield _status(kind, held.subject, held.issuer, file, period, is_needed=held in chain)
    # OpenSSL checks only the node's own certificate, by the newest list of its issuer.
    own = [each for each in revocations if each.issuer == presented[0].issuer]
    newest = max(own, key=lambda each: each.last_update_utc, default=None)
    for each in revocations:
        if files.crl is not None and each.next_update_utc is not None:
            period, name = (each.last_update_utc, each.next_update_utc), each.issuer
            yield _status("revocations", name, name, files.crl, period, is_needed=each is newest)


def _status(
    kind: str,
    name: x509.Name,
    issuer: x509.Name,
    file: Path,
    period: tuple[datetime, datetime],
    *,
    is_needed: bool,
) -> CertificateStatus:
    lifetime = period[1] - period[0]
    is_manual = issuer.rfc4514_string().startswith(_OWN_AUTHORITY) and lifetime > _LONGEST_AUTOMATIC
    warning_ms = EXPIRY_WARNING_MS if is_manual else lifetime // _LAST_SHARE // _MILLISECOND
    return CertificateStatus(
        kind,
        name.rfc4514_string(),
        str(file).encode(errors="replace").decode(),  # JSON needs valid UTF-8
        expires_ms=int(period[1].timestamp()) * 1000,
        warning_ms=min(warning_ms, EXPIRY_WARNING_MS),
        is_needed=is_needed,
    )
