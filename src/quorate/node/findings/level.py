"""The finding about the feature level: when it will be raised, and what to do before that."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from quorate.node.findings.cluster import RESTART_S
from quorate.node.findings.definition import FindingFamily, Occurrence
from quorate.protocol.status import NodeStatus

LEVEL = FindingFamily()

_FOUNDING_ENTRIES = 2
"""A new cluster sets its level with the entry at this index."""

UPGRADE_STEPS = {
    7: "give users permission for their channels, rename keys that begin with `quorate:`, and "
    "check the request limits of nodes with less than 2 GiB",
    8: "set `max-work-ms` afterwards if commands must not run for 120 s, and do not catch `OOM` "
    "inside scripts",
    9: "split scripts and transactions that rewrite gigabytes",
    10: "expect one pause of 0.3 s per million keys, and read huge lists in smaller ranges",
    11: "let users read the values that their scripts get from feeds, XCLAIM, XAUTOCLAIM and ZADD "
    "INCR, and do not rely on a flush to free locks",
    12: "catch `NotPendingError` where a Clerk's transaction acknowledges stream entries",
}
"""What to do before each level that can deny something. The changelog has the details."""


class _Operator(NamedTuple):
    """What the operator of a server, or of an embedded node, needs to know."""

    steps: dict[int, str]
    raises: str
    setting: str


_OF_SERVER = _Operator(UPGRADE_STEPS, "run `quorate member raise-level`", "--keep-level")
_OF_EMBEDDED = _Operator(
    {8: "expect that a command which fails on every member is skipped"},
    "call `raise_level()` on the leader",
    "NodeSettings(keeps_level=True)",
)


@LEVEL.finding(
    "level-not-raised",
    "notice",
    cause="all members support a later feature level than the cluster uses. The cluster raises "
    "its level once they have run their release for seven days, and then no node can be downgraded",
    action="take the upgrade steps that the finding lists. To raise the level sooner, run `quorate "
    "member raise-level`; to keep it, start one node with --keep-level",
    delay_s=RESTART_S,
    is_evident=True,
)
def _level_not_raised(status: NodeStatus) -> Iterator[Occurrence]:
    offered = status.latest_level
    has_read_level = status.last_applied >= _FOUNDING_ENTRIES and not status.is_replaying
    if (
        status.level < offered
        and has_read_level
        and status.leader is not None
        and all(member.latest_level == offered for member in status.members)
    ):
        operator = _OF_EMBEDDED if status.is_embedded else _OF_SERVER
        outlook, choice = _outlook(status, operator)
        steps = "; ".join(
            f"for level {level}, {step}"
            for level, step in operator.steps.items()
            if status.level < level <= offered
        )
        yield Occurrence(
            f"the cluster has level {status.level}, and all members offer level {offered}, from "
            f"which there is no way back. {outlook}",
            action=f"{steps or 'no preparation is needed'}. To raise the level now, "
            f"{operator.raises}; {choice}",
        )


def _outlook(status: NodeStatus, operator: _Operator) -> tuple[str, str]:
    """Returns when the level will be raised, and how the operator can change that."""
    periods = {each.id: each.grace_period for each in status.members if each.grace_period}
    if keeping := ", ".join(str(node) for node, each in periods.items() if each.keeps_level):
        choice = f"to have it raised automatically, remove {operator.setting}"
        return f"The level is kept by node {keeping}", choice
    left_ms = max((each.left_ms for each in periods.values()), default=0)
    if len(periods) < len(status.members):
        when = "once all members have run the same release for seven days"
    elif left_ms:
        when = f"on {datetime.fromtimestamp((status.clock_ms + left_ms) / 1000, UTC):%Y-%m-%d}"
    else:
        when = "as soon as all members are healthy and their clocks agree"
    choice = f"to keep it, start one node with {operator.setting}"
    return f"The level will be raised automatically {when}", choice
