"""Findings about certificates, secrets and the other files that a node reads at its start."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from quorate.node.findings.definition import FindingFamily, Occurrence
from quorate.protocol.status import CertificateStatus, FileProblem, NodeStatus

FILES = FindingFamily()

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def format_end(certificate: CertificateStatus) -> str:
    """Formats a certificate's expiry time, such as `2030-01-31 12:00 UTC`."""
    return f"{_EPOCH + timedelta(milliseconds=certificate.expires_ms):%Y-%m-%d %H:%M} UTC"


def _problems(status: NodeStatus, kind: str) -> list[FileProblem]:
    return [problem for problem in status.file_problems if problem.kind == kind]


@FILES.finding(
    "data-files-missing",
    "critical",
    cause="files in the running node's data directory were deleted or replaced",
    action="do not restart the node. Move the files back, or save the data with `quorate export`, "
    "and then let the node rejoin with an empty directory (`quorate member rejoin`)",
    prevents_restart=True,
    prevents_failover=True,
)
def _data_files_missing(status: NodeStatus) -> Iterator[Occurrence]:
    for problem in _problems(status, "data"):
        yield Occurrence(f"it would not start again with all its data ({problem.text})")


@FILES.finding(
    "options-unusable",
    "warning",
    cause="the node could not restart with its current configuration file or password file",
    action="correct the file before the node restarts",
    prevents_restart=True,
)
def _options_unusable(status: NodeStatus) -> Iterator[Occurrence]:
    for problem in _problems(status, "options"):
        yield Occurrence(f"it would not start again with its options ({problem.text})")


@FILES.finding(
    "tls-files-unusable",
    "warning",
    cause="the new TLS files are unusable; the node still uses the old ones, but could not restart",
    action="correct the files before the node restarts; it reloads them automatically",
    prevents_restart=True,
)
def _tls_files_unusable(status: NodeStatus) -> Iterator[Occurrence]:
    for problem in _problems(status, "tls"):
        yield Occurrence(f"it would not start again with its TLS files ({problem.text})")


@FILES.finding(
    "peer-distrusted",
    "warning",
    cause="two nodes do not trust each other's certificates, so a new link between them would fail",
    action="give both nodes the certificate authorities (CAs) for both certificates, and "
    "up-to-date revocation lists",
    prevents_restart=True,
)
def _peer_distrusted(status: NodeStatus) -> Iterator[Occurrence]:
    for problem in _problems(status, "peer"):
        cause = f"a new connection to node {problem.peer} fails, because {problem.text}"
        yield Occurrence(cause, subject=f"node {problem.peer}")


@FILES.finding(
    "admin-password-outdated",
    "warning",
    cause="the node's admin password differs from the cluster's, so the node could not rejoin or "
    "join",
    action="write the current password to `--admin-password-file`, or restart the node with that "
    "password in `QUORATE_ADMIN_PASSWORD`",
    delay_s=3,  # a node that catches up passes through earlier passwords
)
def _admin_password_outdated(status: NodeStatus) -> Iterator[Occurrence]:
    if status.leader is not None and not status.is_replaying:
        for problem in _problems(status, "password"):
            yield Occurrence(f"{problem.text}, so it could not rejoin after a loss of its data")


@FILES.finding(
    "certificate-expiring",
    "warning",
    cause="a certificate or revocation list in use expires soon and has not been renewed",
    action="replace it",
)
def _certificate_expiring(status: NodeStatus) -> Iterator[Occurrence]:
    for held in status.certificates:
        if status.clock_ms < held.expires_ms and held.is_due(status.clock_ms):
            yield _about(held, f"of node {status.id} is valid until {format_end(held)}")


@FILES.finding(
    "certificate-expired",
    "critical",
    cause="a certificate or revocation list that the node needs has expired, so TLS fails",
    action="replace it",
    prevents_restart=True,
    prevents_failover=True,
)
def _certificate_expired(status: NodeStatus) -> Iterator[Occurrence]:
    for held in status.certificates:
        if held.is_needed and held.expires_ms <= status.clock_ms:
            yield _about(held, f"expired {format_end(held)}, and new connections fail")


def _about(held: CertificateStatus, state: str) -> Occurrence:
    action = "replace it; see `quorate cert renew`" if held.kind == "node" else ""
    cause = f"{held.file} {state} ({held.subject})"
    return Occurrence(cause, subject=f"{held.kind} {held.subject}", action=action)
