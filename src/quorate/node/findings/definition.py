"""The types that define a finding, and the decorator that registers its detector function."""

from collections.abc import Callable, Iterable
from typing import Literal, NamedTuple

from quorate.protocol.status import FindingStatus, NodeStatus

Severity = Literal["notice", "warning", "critical"]
"""`critical`: clients fail or data is at risk. `warning`: act today. `notice`: act some day."""


class Backlog(NamedTuple):
    """A position and the goal that it should reach, such as two log indices.

    The age of an occurrence with a backlog is the age of the oldest goal not yet reached.
    """

    reached: int
    goal: int


class Occurrence(NamedTuple):
    """One case of a finding."""

    cause: str
    """A clause with the figures of this case, such as `its disk has not synced for 12 s`. It
    follows `node 2: ` or `nodes 1, 2, 3: `."""
    subject: str = ""
    """Distinguishes several cases on one node, such as a member or a file. It stays the same while
    the case lasts."""
    action: str = ""
    """Overrides the finding's action, if this case allows a more specific one."""
    delay_s: int | None = None
    """Overrides the finding's delay."""
    backlog: Backlog | None = None
    """Set for a backlog that every busy node has, and that matters only if it persists."""
    is_fading: bool = False
    """Whether the case is too mild to start a finding, and only keeps a reported one going."""


Detector = Callable[[NodeStatus], Iterable[Occurrence]]


class Finding(NamedTuple):
    """The definition of one kind of problem: how to detect it, and what to tell the operator."""

    name: str
    """Identifies the finding in the status, the log and the metrics. The name never changes, and
    the finding's alert is named after it.
    """
    severity: Severity
    cause: str
    """A general description of the problem, for the manual, the alert and `/readyz`."""
    action: str
    detect: Detector
    delay_s: int
    """How long a case has to last before it is reported."""
    is_evident: bool
    """Whether a single status proves the problem. The delay then only keeps the log and the metrics
    quiet during a restart or an election, and CLI commands show the finding immediately.
    """
    prevents_serving: bool
    """Whether clients should use another node; `/readyz` then fails."""
    prevents_restart: bool
    """Whether the node might not come back if it were stopped."""
    prevents_failover: bool
    """Whether the cluster cannot rely on the node while another is stopped."""

    def delay_of(self, occurrence: Occurrence) -> int:
        """Returns how many seconds a case has to last before it is reported."""
        return self.delay_s if occurrence.delay_s is None else occurrence.delay_s

    def describe(self, occurrence: Occurrence, *, age_ms: int) -> FindingStatus:
        """Returns an occurrence in the form that a node's status reports."""
        return FindingStatus(
            name=self.name,
            severity=self.severity,
            subject=occurrence.subject,
            cause=occurrence.cause,
            action=occurrence.action or self.action,
            age_ms=age_ms,
            prevents_serving=self.prevents_serving,
            prevents_restart=self.prevents_restart,
            prevents_failover=self.prevents_failover,
        )


class FindingFamily:
    """A group of findings on one topic."""

    def __init__(self) -> None:
        self.findings: list[Finding] = []

    def finding(
        self,
        name: str,
        severity: Severity,
        *,
        cause: str,
        action: str,
        delay_s: int = 0,
        is_evident: bool = False,
        prevents_serving: bool = False,
        prevents_restart: bool = False,
        prevents_failover: bool = False,
    ) -> Callable[[Detector], Detector]:
        """Returns a decorator that registers a detector. See `Finding` for the arguments."""

        def define(detect: Detector) -> Detector:
            traits = (delay_s, is_evident, prevents_serving, prevents_restart, prevents_failover)
            self.findings.append(Finding(name, severity, cause, action, detect, *traits))
            return detect

        return define


def format_count(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"


def format_duration(milliseconds: int) -> str:
    """Formats a duration for an operator, such as `90 s` or `3.5 h`."""
    seconds = milliseconds / 1000
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 120 * 60:
        return f"{seconds / 60:.0f} min"
    if seconds < 48 * 3600:
        return f"{seconds / 3600:.1f} h"
    return f"{seconds / 86_400:.1f} d"
