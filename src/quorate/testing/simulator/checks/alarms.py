"""A cluster that has healed reports no finding about its members and disks."""

from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.disk import DISK
from quorate.protocol.status import NodeStatus

_HEALED = {finding.name for finding in (*CLUSTER.findings, *DISK.findings)}


def describe_alarm(status: NodeStatus) -> str:
    """Returns a finding that healing should have ended; empty if there is none."""
    voters = sum(member.votes for member in status.members)
    for finding in findings_of(status):
        if finding.name in _HEALED and not (finding.name == "no-spare-voter" and voters < 3):
            return f"node {status.id} reports {finding.name}: {finding.cause}"
    return ""
