"""Findings about a cluster that serves, but more slowly than its clients need.

None of them prevents anything, because taking a node out of service would add to the overload.
"""

from collections.abc import Iterator

from quorate.node.findings.cluster import with_transfer_advice
from quorate.node.findings.definition import FindingFamily, Occurrence
from quorate.protocol.status import NodeStatus

LOAD = FindingFamily()

START_PERCENT = 50
END_PERCENT = 20
"""Far below `START_PERCENT`, so that sampling noise does not make a finding flap."""
_DELAY_S = 15
"""Longer than the window of `LoadMeter`, so that a single pause or burst is never a finding."""
_MORE_CPU = "raise the node's CPU limit, or move other applications off its machine"


@LOAD.finding(
    "leader-starved",
    "warning",
    cause="the leader spends most of its time waiting for a CPU, which slows down every command",
    action=f"run `quorate member transfer` so that another node leads; then {_MORE_CPU}",
    delay_s=_DELAY_S,
)
def _leader_starved(status: NodeStatus) -> Iterator[Occurrence]:
    percent = status.starved_percent or 0
    if status.role == "leader" and percent >= END_PERCENT:
        blocked = ", or the application blocks its event loop," if status.is_embedded else ""
        yield Occurrence(
            f"it leads, but waits for a CPU{blocked} {percent}% of the time",
            action=with_transfer_advice(status, _MORE_CPU),
            is_fading=percent < START_PERCENT,
        )
