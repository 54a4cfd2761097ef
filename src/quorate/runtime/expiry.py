"""When the certificates of nodes expire, for `quorate status` and `quorate explain`."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from quorate.node.status import EXPIRY_WARNING_DAYS, CertificateStatus, NodeStatus

_EPOCH = datetime.fromtimestamp(0, UTC)


def format_expiry(certificate: CertificateStatus) -> str:
    """Formats the end of the validity, such as `2030-01-31 (in 12 d)`."""
    end, now = _end(certificate), datetime.now(UTC)
    return f"{end:%Y-%m-%d} ({'expired' if end <= now else f'in {(end - now).days} d'})"


def expiry_warnings(statuses: Iterable[NodeStatus]) -> list[str]:
    """Names the files that have expired or will soon."""
    soon = datetime.now(UTC) + timedelta(days=EXPIRY_WARNING_DAYS)
    return [
        f"{certificate.file} of node {status.id} is valid until {format_expiry(certificate)}: "
        f"replace it{'; see `quorate cert renew`' if certificate.kind == 'node' else ''}"
        for status in statuses
        for certificate in status.certificates
        if _end(certificate) <= soon
    ]


def _end(certificate: CertificateStatus) -> datetime:
    return _EPOCH + timedelta(milliseconds=certificate.expires_ms)
