"""Lists all findings, and prepares the findings of one or several nodes for display."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from quorate.node.findings.archive import ARCHIVE
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.date import DATE
from quorate.node.findings.disk import DISK
from quorate.node.findings.files import FILES
from quorate.node.findings.level import LEVEL
from quorate.node.findings.limits import LIMITS
from quorate.node.findings.load import LOAD
from quorate.node.findings.replicas import REPLICAS, VERSIONS
from quorate.protocol.status import FindingStatus, NodeStatus

FAMILIES = {
    "Leader and members": CLUSTER,
    "Feature level": LEVEL,
    "Load": LOAD,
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

EMBEDDED_ACTIONS = {
    "follower-lagging": "check the member's disk, CPU and network; if it receives one snapshot "
    "after another, raise settings.snapshots.max_raft_state",
    "follower-slow": "use a faster connection, keep long work off the node's event loop, or raise "
    "settings.raft.election_timeout_us on all nodes",
    "requests-rejected": "make fewer or cheaper calls, and wait before retrying a call",
    "address-unreachable": "use an address of the node's machine in members=, and check /etc/hosts",
    "data-files-missing": "do not restart the node. Move the files back, or check that the other "
    "nodes are healthy and then start this node on an empty directory; with admin= it rejoins "
    "automatically",
    "connections-refused": "find out which application keeps connections to the admin port open",
}
"""Advice for embedded nodes, by finding name. They have different options and store no keys."""

_RANKS = {"critical": 0, "warning": 1, "notice": 2}


def findings_of(status: NodeStatus) -> tuple[FindingStatus, ...]:
    """Returns the findings that a node reports, plus those that a single status proves.

    The additions are evident findings that are still within their delay.
    """
    known = {(each.name, each.subject) for each in status.findings}
    return status.findings + tuple(
        fitted(finding.describe(occurrence, age_ms=0), status)
        for finding in FINDINGS
        if finding.is_evident
        for occurrence in finding.detect(status)
        if occurrence.backlog is None and (finding.name, occurrence.subject) not in known
    )


def fitted(finding: FindingStatus, status: NodeStatus) -> FindingStatus:
    """Returns the finding with advice that the operator of this node can follow."""
    if not status.is_embedded:
        return finding
    action = EMBEDDED_ACTIONS.get(finding.name, finding.action)
    if "`quorate " in action and not status.client_address:
        action += " (`quorate` needs nodes that were started with admin=)"
    return msgspec.structs.replace(finding, action=action)


class SharedFinding(NamedTuple):
    """A finding, and the nodes that report it with the same text."""

    finding: FindingStatus
    nodes: tuple[int, ...]

    @property
    def line(self) -> str:
        """The finding as one line, such as `warning: nodes 1, 2: CAUSE: ACTION [NAME]`."""
        finding = self.finding
        nodes = f"node{'s' if len(self.nodes) > 1 else ''} {', '.join(map(str, self.nodes))}"
        return f"{finding.severity}: {nodes}: {finding.cause}: {finding.action} [{finding.name}]"


def summarize(by_node: Mapping[int, Iterable[FindingStatus]]) -> list[SharedFinding]:
    """Returns the findings of all nodes, the worst first."""
    shared: dict[tuple[str, str, str], SharedFinding] = {}
    for node in sorted(by_node):
        for finding in by_node[node]:
            key = (finding.name, finding.cause, finding.action)
            others = shared[key].nodes if key in shared else ()
            shared[key] = SharedFinding(finding, others if node in others else (*others, node))
    return sorted(shared.values(), key=lambda each: _RANKS.get(each.finding.severity, 0))
