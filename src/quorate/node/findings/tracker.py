"""Tracks the findings of one node over time: how long each has lasted, and when it ends."""

from collections import deque
from typing import NamedTuple

from quorate.node.findings.catalogue import FINDINGS, fitted
from quorate.node.findings.definition import Backlog
from quorate.protocol.status import FindingStatus, NodeStatus

MAX_UNREAD_CHANGES = 256
"""Bounds the queue of changes under a driver that never reads it, such as the simulator's."""
MAX_ENDS = 3
"""A case flaps if it ends more often than this, each time within `QUIET_US` of the last."""
QUIET_US = 300_000_000
"""A flapping case is logged as ended only after this quiet time, to avoid flooding the log."""
MAX_GOALS = 3600
"""How many goals of one case are kept; at most one is added per `_GOAL_PERIOD_US`."""
_GOAL_PERIOD_US = 500_000

_Key = tuple[str, str]
"""The name of a finding, and the subject."""


class FindingChange(NamedTuple):
    """A finding that has begun or ended."""

    finding: FindingStatus
    has_ended: bool


class _Case:
    """Measures how long a case has lasted; with `Backlog`, how old its oldest open goal is."""

    def __init__(self, now: int) -> None:
        self._began_at = now
        self._goals: deque[tuple[int, int]] = deque()

    def measure_age_us(self, backlog: Backlog | None, now: int) -> int:
        if backlog is not None:
            goals = self._goals
            while goals and goals[0][0] <= backlog.reached:
                goals.popleft()
            if not goals or (
                backlog.goal > goals[-1][0]
                and now >= goals[-1][1] + _GOAL_PERIOD_US
                and len(goals) < MAX_GOALS
            ):
                goals.append((backlog.goal, now))
            self._began_at = goals[0][1]
        return now - self._began_at


class _Ends(NamedTuple):
    """How often a case has ended without a quiet period in between."""

    times: int
    last_at: int


class FindingTracker:
    """Runs all detectors on each status of a node, and records when findings start and end."""

    def __init__(self) -> None:
        self._cases: dict[_Key, _Case] = {}
        self._reported: dict[_Key, FindingStatus] = {}
        self._open: dict[_Key, FindingStatus] = {}  # announced as started, and not yet as ended
        self._ends: dict[_Key, _Ends] = {}
        self._changes: deque[FindingChange] = deque(maxlen=MAX_UNREAD_CHANGES)

    def update(self, status: NodeStatus, now: int) -> tuple[FindingStatus, ...]:
        """Returns the findings that this status shows, and that have lasted for their delay."""
        cases: dict[_Key, _Case] = {}
        reported: dict[_Key, FindingStatus] = {}
        for finding in FINDINGS:
            for occurrence in finding.detect(status):
                key = (finding.name, occurrence.subject)
                if occurrence.is_fading and key not in self._reported:
                    continue
                cases[key] = self._cases.get(key) or _Case(now)
                age_ms = cases[key].measure_age_us(occurrence.backlog, now) // 1000
                if age_ms >= finding.delay_of(occurrence) * 1000:
                    reported[key] = fitted(finding.describe(occurrence, age_ms=age_ms), status)
        self._note_changes(reported, now)
        self._cases, self._reported = cases, reported
        return tuple(reported.values())

    def _note_changes(self, reported: dict[_Key, FindingStatus], now: int) -> None:
        self._ends = {
            key: ends
            for key, ends in self._ends.items()
            if now < ends.last_at + QUIET_US or (key in self._reported and ends.times > MAX_ENDS)
        }
        for key in self._reported.keys() - reported.keys():
            self._ends[key] = _Ends(self._count_ends(key) + 1, now)
        for key in list(self._open):
            if key not in reported and self._count_ends(key) <= MAX_ENDS:
                self._changes.append(FindingChange(self._open.pop(key), has_ended=True))
        for key, finding in reported.items():
            if key not in self._open:
                self._changes.append(FindingChange(finding, has_ended=False))
            self._open[key] = finding

    def _count_ends(self, key: _Key) -> int:
        return self._ends[key].times if key in self._ends else 0

    def take_changes(self) -> list[FindingChange]:
        """Returns the changes since the last call, oldest first. Flapping is suppressed."""
        changes = list(self._changes)
        self._changes.clear()
        return changes
