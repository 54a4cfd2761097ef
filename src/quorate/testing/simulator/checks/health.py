"""What has to be true of a cluster that has healed. A description is "" if it is true."""

from collections.abc import Iterable

from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.disk import DISK
from quorate.protocol.status import NodeStatus
from quorate.replica.settings import NEVER
from quorate.testing.simulator.machines.server import SimulatedServer

_HEALED = {finding.name for finding in (*CLUSTER.findings, *DISK.findings)}
_MIN_RAFT_STATE = 256
"""Term, vote and an entry without data take fewer bytes than this."""


def describe_down(servers: Iterable[SimulatedServer]) -> str:
    """Returns which server is down, and why."""
    down = (server for server in servers if server.node is None)
    return next((f"node {server.id} is down: {server.failure}" for server in down), "")


def least_applied(members: Iterable[SimulatedServer]) -> int:
    """Returns the last index that all members have applied; 0 while one is down."""
    return min(0 if server.node is None else server.node.state.last_applied for server in members)


def describe_lag(members: Iterable[SimulatedServer], max_raft_state: int) -> str:
    """Returns which running member still has work to do on its log, or reports a finding."""
    applied: set[int] = set()
    for server in members:
        assert server.node is not None
        # Not only equal: after a restart, all may have applied equally little.
        if not server.has_applied_all:
            return f"node {server.id} has not applied its whole log"
        if server.raft.durable_index < server.raft.last_index:
            return f"node {server.id} has not synced its whole log"
        applied.add(server.node.state.last_applied)
        size = server.node.status().raft_state_bytes
        if max_raft_state != NEVER and size > 2 * max_raft_state + _MIN_RAFT_STATE:
            return f"the log of node {server.id} has {size} bytes"
        if alarm := _describe_alarm(server.node.status()):
            return alarm
    return "the logs differ in length" if len(applied) > 1 else ""


def _describe_alarm(status: NodeStatus) -> str:
    """Returns a finding that healing should have ended."""
    voters = sum(member.votes for member in status.members)
    for finding in findings_of(status):
        if finding.name in _HEALED and not (finding.name == "no-spare-voter" and voters < 3):
            return f"node {status.id} reports {finding.name}: {finding.cause}"
    return ""
