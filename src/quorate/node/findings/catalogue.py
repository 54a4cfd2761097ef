"""The list of all findings."""

from quorate.node.findings.archive import ARCHIVE
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.date import DATE
from quorate.node.findings.disk import DISK
from quorate.node.findings.files import FILES
from quorate.node.findings.limits import LIMITS
from quorate.node.findings.replicas import REPLICAS
from quorate.node.status import FindingStatus, NodeStatus

FINDINGS = tuple(
    finding
    for family in (CLUSTER, REPLICAS, DATE, DISK, LIMITS, ARCHIVE, FILES)
    for finding in family.findings
)


def findings_of(status: NodeStatus) -> tuple[FindingStatus, ...]:
    """Returns what a node reports; for an earlier release, what its one status shows for sure."""
    if status.findings is not None:
        return status.findings
    return tuple(
        finding.describe(occurrence, age_ms=0)
        for finding in FINDINGS
        if not finding.delay_s
        for occurrence in finding.detect(status)
    )
