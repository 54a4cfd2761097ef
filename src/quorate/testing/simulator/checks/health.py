"""What has to be true of a cluster that has healed. A description is "" if it is true."""

from collections.abc import Iterable

from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.disk import DISK
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.replica.settings import NEVER
from quorate.testing.simulator.machines.server import SimulatedServer

_HEALED = {finding.name for finding in (*CLUSTER.findings, *DISK.findings)}
_MIN_RAFT_STATE = 256
"""Term, vote and an entry without data take fewer bytes than this."""


class CatchingUp:
    """The time that members spend on old entries, which does not count as time of healing.

    The slowest settings send one entry in each message and pause in each. So an entry may take a
    sync and a slice, but only once on each member.

    Args:
        committed: the last of the old entries.
        sync_us: the longest usual time of a sync.

    Attributes:
        time_us: that time so far.
    """

    def __init__(self, committed: int, sync_us: int) -> None:
        self.time_us = 0
        self._committed = committed
        self._sync_us = sync_us
        self._reached: dict[NodeId, int] = {}
        self._observed_at = 0

    def observe(self, members: Iterable[SimulatedServer], waited_us: int) -> None:
        """Adds what their progress since the last call may have taken of the time since then."""
        allowed_us = 0
        for server in members:
            if server.node is not None:
                applied = min(server.node.state.last_applied, self._committed)
                gained = applied - self._reached.setdefault(server.id, applied)
                if gained > 0:
                    self._reached[server.id] = applied
                    allowed_us = max(allowed_us, gained * (self._sync_us + server.slice_us))
        self.time_us += min(allowed_us, waited_us - self._observed_at)
        self._observed_at = waited_us


def describe_down(servers: Iterable[SimulatedServer]) -> str:
    """Returns which server is down, and why."""
    down = (server for server in servers if server.node is None)
    return next((f"node {server.id} is down: {server.failure}" for server in down), "")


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
