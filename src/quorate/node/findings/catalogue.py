"""The list of all findings."""

from quorate.node.findings.archive import ARCHIVE
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.date import DATE
from quorate.node.findings.disk import DISK
from quorate.node.findings.embedded import fitted
from quorate.node.findings.files import FILES
from quorate.node.findings.limits import LIMITS
from quorate.node.findings.replicas import REPLICAS
from quorate.node.findings.versions import VERSIONS
from quorate.protocol.status import FindingStatus, NodeStatus

FAMILIES = {
    "Leader and members": CLUSTER,
    "Replicas": REPLICAS,
    "Date": DATE,
    "Disk": DISK,
    "Limits": LIMITS,
    "Archive": ARCHIVE,
    "Files and secrets": FILES,
    "Versions of a class": VERSIONS,
}
"""The groups of findings, by their headings in the manual."""
FINDINGS = tuple(finding for family in FAMILIES.values() for finding in family.findings)


def findings_of(status: NodeStatus) -> tuple[FindingStatus, ...]:
    """Returns the findings that a node reports, plus those that a single status proves.

    The additions are evident findings that are still within their delay, and the findings of a node
    whose release reports none.
    """
    reported = status.findings or ()
    known = {(each.name, each.subject) for each in reported}
    return reported + tuple(
        fitted(finding.describe(occurrence, age_ms=0), status)
        for finding in FINDINGS
        if finding.is_evident or status.findings is None
        for occurrence in finding.detect(status)
        if (finding.is_evident or not finding.delay_of(occurrence))
        and occurrence.backlog is None
        and (finding.name, occurrence.subject) not in known
    )
