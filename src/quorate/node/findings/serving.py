"""Findings about a node that sends its clients to other nodes."""

from collections.abc import Iterator

from quorate.node.findings.definition import Family, Occurrence
from quorate.node.status import NodeStatus

SERVING = Family()


@SERVING.finding(
    "reads-unconfirmed",
    "critical",
    cause="the node knows a leader, but reads through it time out, so it sheds its clients",
    action="check that its messages reach the leader, and its disk and processor",
    delay_s=2,  # a leader that is just back confirms the read a moment later
    prevents_serving=True,
    prevents_failover=True,
)
def _reads_unconfirmed(status: NodeStatus) -> Iterator[Occurrence]:
    # Other findings report a missing leader, and a catch-up that takes too long.
    is_catching_up = (
        status.is_replaying
        or status.snapshot_is_lost
        or status.snapshot_receiving is not None
        or status.snapshot_restoring is not None
        or status.last_applied < status.commit_index
        or not any(member.id == status.id and member.votes for member in status.members)
    )
    if status.obstacle == "unconfirmed" and status.leader is not None and not is_catching_up:
        yield Occurrence(f"it sheds its clients, because node {status.leader} confirms no read")
