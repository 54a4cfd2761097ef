"""Follows the findings of one node over time: which have lasted, begun and ended."""

from collections import deque
from typing import NamedTuple

from quorate.node.findings.catalogue import FINDINGS
from quorate.node.status import FindingStatus, NodeStatus

MAX_UNREAD_CHANGES = 256
"""A driver that logs none, such as the simulator's, keeps only the latest."""

_Case = tuple[str, str]
"""The name of a finding, and the subject."""


class FindingChange(NamedTuple):
    """A finding that has begun or ended."""

    finding: FindingStatus
    has_ended: bool


class FindingTracker:
    """The findings of one node."""

    def __init__(self) -> None:
        self._began_at: dict[_Case, int] = {}
        self._reported: dict[_Case, FindingStatus] = {}
        self._changes: deque[FindingChange] = deque(maxlen=MAX_UNREAD_CHANGES)

    def update(self, status: NodeStatus, now: int) -> tuple[FindingStatus, ...]:
        """Returns the findings that this status shows, and that have lasted for their delay."""
        began_at: dict[_Case, int] = {}
        reported: dict[_Case, FindingStatus] = {}
        for finding in FINDINGS:
            for occurrence in finding.detect(status):
                case = (finding.name, occurrence.subject)
                began_at[case] = self._began_at.get(case, now)
                age_ms = (now - began_at[case]) // 1000
                if age_ms >= finding.delay_s * 1000:
                    reported[case] = finding.describe(occurrence, age_ms=age_ms)
        for case, ended in self._reported.items():
            if case not in reported:
                self._changes.append(FindingChange(ended, has_ended=True))
        for case, begun in reported.items():
            if case not in self._reported:
                self._changes.append(FindingChange(begun, has_ended=False))
        self._began_at, self._reported = began_at, reported
        return tuple(reported.values())

    def take_changes(self) -> list[FindingChange]:
        """Returns the changes since the last call, oldest first."""
        changes = list(self._changes)
        self._changes.clear()
        return changes
