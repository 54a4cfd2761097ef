"""Findings about a cluster that serves, but more slowly than its clients need.

None of them prevents anything, because taking a node out of service would add to the overload.
"""

from collections.abc import Iterator

from quorate.node.findings.cluster import with_transfer_advice
from quorate.node.findings.definition import (
    FindingFamily,
    Occurrence,
    format_count,
    format_duration,
)
from quorate.protocol.status import NodeStatus

LOAD = FindingFamily()

START_PERCENT = 50
END_PERCENT = 20
"""Far below `START_PERCENT`, so that sampling noise does not make a finding flap."""
_DELAY_S = 15
"""Longer than the window of `LoadMeter`, so that a single pause or burst is never a finding."""
_USUAL_LAG_MS = 2_000
_MORE_CPU = "raise the node's CPU limit, or move other applications off its machine"


@LOAD.finding(
    "leader-starved",
    "warning",
    cause="the leader spends most of its time waiting for a CPU, which slows down every command",
    action=f"run `quorate member transfer` so that another node leads; then {_MORE_CPU}",
    delay_s=_DELAY_S,
)
def _leader_starved(status: NodeStatus) -> Iterator[Occurrence]:
    percent = status.starved_percent
    if status.role == "leader" and percent >= END_PERCENT:
        blocked = ", or the application blocks its event loop," if status.is_embedded else ""
        yield Occurrence(
            f"it leads, but waits for a CPU{blocked} {percent}% of the time",
            action=with_transfer_advice(status, _MORE_CPU),
            is_fading=percent < START_PERCENT,
        )


@LOAD.finding(
    "writes-throttled",
    "warning",
    cause="the leader slows writes down, because no majority applies them as fast as it does",
    action="give the followers as much CPU time as the leader, or reduce the write load",
    delay_s=_DELAY_S,
)
def _writes_throttled(status: NodeStatus) -> Iterator[Occurrence]:
    if status.role == "leader" and status.throttled_percent >= END_PERCENT:
        lags = ", ".join(
            f"node {member.id} is {format_lag(member.apply_lag_ms)} behind"
            for member in status.members
            if member.votes and member.apply_lag_ms is not None
        )
        yield Occurrence(
            f"it slows writes down, because its followers apply them too slowly ({lags})",
            is_fading=status.throttled_percent < START_PERCENT,
        )


@LOAD.finding(
    "requests-rejected",
    "warning",
    cause="the node has rejected a request because of overload in the last 10 minutes",
    action="reduce the load, and make clients wait before they retry; `SLOWLOG GET` shows "
    "expensive commands",
)
def _requests_rejected(status: NodeStatus) -> Iterator[Occurrence]:
    if count := status.overload_rejections:
        yield Occurrence(f"it has rejected {format_count(count, 'request')} because of overload")


def lagging_members(leader: NodeStatus) -> dict[int, int]:
    """Returns the apply lag in milliseconds of each member that answers, but is clearly behind."""
    usual_ms = max(_USUAL_LAG_MS, leader.election_timeout_ms)  # the lag includes a heartbeat
    return {
        member.id: lag_ms
        for member in leader.members
        if member.is_in_touch and (lag_ms := member.apply_lag_ms or 0) > usual_ms
    }


def format_lag(milliseconds: int) -> str:
    """Like `format_duration`, but shows tenths of a second for a short time."""
    if milliseconds < 10_000:
        return f"{milliseconds / 1000:.1f} s"
    return format_duration(milliseconds)
