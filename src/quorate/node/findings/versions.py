"""Findings about the versions of a replicated class."""

from collections.abc import Iterator

from quorate.node.findings.definition import FindingFamily, Occurrence
from quorate.protocol.status import NodeStatus

VERSIONS = FindingFamily()


@VERSIONS.finding(
    "version-not-raised",
    "notice",
    cause="a member runs a later version of the class, which the other members do not all have",
    action="start one release of the program on all members; the version is then raised by itself",
)
def _version_not_raised(status: NodeStatus) -> Iterator[Occurrence]:
    machine = status.machine
    if machine is None or status.role != "leader" or status.is_replaying:
        return
    latest = max(member.latest_version or 0 for member in status.members)
    if not 0 < machine.version < latest:
        return
    in_force = f"{machine.name} stays at version {machine.version}"
    behind = [str(member.id) for member in status.members if member.latest_version != latest]
    if behind:
        yield Occurrence(f"{in_force} until member {', '.join(behind)} has version {latest}")
    elif machine.is_ambiguous:
        yield Occurrence(f"{in_force}, because version {latest} differs between the members")
