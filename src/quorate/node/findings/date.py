"""Findings about the cluster's Unix time and the nodes' wall clocks."""

from collections.abc import Iterator

from quorate.node.findings.definition import FindingFamily, Occurrence, format_duration
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeStatus

DATE = FindingFamily()

TOLERANCE_MS = 5_000
"""The tolerated difference. Normal skew, delays and many elections add up to much less."""


def describe_difference(ahead_ms: int) -> str:
    """Returns a phrase such as `3.0 h ahead of`."""
    return f"{format_duration(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'}"


def _voters_clocks(status: NodeStatus) -> tuple[list[int], int]:
    """Returns the known clocks of the voters, sorted, and the size of a majority."""
    voters = {member.id for member in status.members if member.votes}
    clocks = sorted(each.clock_ms for each in status.clocks if each.id in voters)
    return clocks, len(voters) // 2 + 1


def ahead_of_majority_ms(status: NodeStatus, date_ms: int) -> int:
    """Returns how far a Unix time is ahead of all clocks of a majority; negative if behind."""
    clocks, majority = _voters_clocks(status)
    if len(clocks) < majority:
        return 0
    return max(0, date_ms - clocks[majority - 1]) + min(0, date_ms - clocks[-majority])


def date_error_ms(status: NodeStatus) -> int:
    """Returns how far the cluster's Unix time is ahead of a majority; 0 within the tolerance."""
    ahead_ms = 0 if status.date_ms is None else ahead_of_majority_ms(status, status.date_ms)
    return ahead_ms if abs(ahead_ms) > TOLERANCE_MS else 0


@DATE.finding(
    "date-differs",
    "critical",
    cause="the cluster's Unix time differs from the clocks of a majority, so keys with an "
    "absolute expiry time expire too early or too late",
    action="if the clocks are right, run `quorate date --correct`; otherwise fix the clocks",
    delay_s=2,  # a suspended leader reports an old time until it learns of its successor
    is_evident=True,
)
def _date_differs(status: NodeStatus) -> Iterator[Occurrence]:
    if not (ahead_ms := date_error_ms(status)):
        return
    action = ""
    if ahead_ms < 0:
        or_correct = " or `quorate date --correct`" if status.level >= Since.DATE_CORRECTION else ""
        action = (
            f"if the clocks are right, run `quorate date --advance`{or_correct}; otherwise fix "
            "the clocks. `quorate date` explains the effect on keys"
        )
    elif status.level < Since.DATE_CORRECTION:
        action = (
            f"if the clocks are right, the cluster needs level {Since.DATE_CORRECTION} for a "
            "correction, and `quorate date` says how; otherwise fix the clocks"
        )
    when = "early" if ahead_ms > 0 else "late"
    effect = (
        "commands are given a wrong time"
        if status.is_embedded
        else f"keys with EXAT or EXPIREAT expire too {when}"
    )
    yield Occurrence(
        f"the cluster's Unix time is {describe_difference(ahead_ms)} the clocks of a majority, so "
        f"{effect}",
        action=action,
    )


@DATE.finding(
    "clock-differs",
    "warning",
    cause="the node's clock differs from those of the other nodes. After an outage, the cluster "
    "needs a majority of correct clocks to determine its Unix time",
    action="set the machine's clock, and keep it synchronised with NTP",
    delay_s=3,  # clocks that are set at the same moment are still read at different moments
)
def _clock_differs(status: NodeStatus) -> Iterator[Occurrence]:
    own_ms = next((each.clock_ms for each in status.clocks if each.id == status.id), None)
    clocks, majority = _voters_clocks(status)
    if own_ms is None or len(clocks) < majority:
        return
    if abs(ahead_ms := ahead_of_majority_ms(status, own_ms)) > TOLERANCE_MS:
        yield Occurrence(f"its clock is {describe_difference(ahead_ms)} the clocks of a majority")
        return
    # If two clocks differ, neither has a majority against it. Use the cluster's Unix time instead.
    is_outvoted = sum(abs(own_ms - each) <= TOLERANCE_MS for each in clocks) < majority
    if is_outvoted and status.date_ms is not None and abs(own_ms - status.date_ms) > TOLERANCE_MS:
        difference = describe_difference(own_ms - status.date_ms)
        yield Occurrence(
            f"its clock is {difference} the cluster's Unix time, and no majority agrees"
        )
