"""When the certificates of nodes expire, for `quorate status`."""

from datetime import UTC, datetime, timedelta

from quorate.protocol.status import CertificateStatus

_EPOCH = datetime.fromtimestamp(0, UTC)


def format_expiry(certificate: CertificateStatus) -> str:
    """Formats the end of the validity, such as `2030-01-31 (in 12 d)`."""
    end, now = _end(certificate), datetime.now(UTC)
    return f"{end:%Y-%m-%d} ({'expired' if end <= now else f'in {(end - now).days} d'})"


def _end(certificate: CertificateStatus) -> datetime:
    return _EPOCH + timedelta(milliseconds=certificate.expires_ms)
