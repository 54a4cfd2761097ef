"""Delays the replies to forwarded writes until this follower has applied the writes itself.

With `CLIENT TRACKING`, a write's reply must not precede its invalidations, and a follower knows
which keys to invalidate only after applying the write. The leader's answer contains no log index,
so the follower requests a read index, which covers all writes that were answered before it.

A write whose outcome is known should not time out on a slow follower. So after half a timeout, the
node invalidates all caches completely instead. Every later read sees the write. A read that is
already under way may not, so no read may be cached until the write is applied (`is_overdue`).
"""

from collections import deque
from typing import NamedTuple

from quorate.node.turn import NodeParts
from quorate.replica.outcomes import Completed, Report


class _HeldOutcomes(NamedTuple):
    read_ticket: int
    deadline: int
    outcomes: list[Report]


class UnappliedWrites:
    """Holds the outcomes of unapplied writes, and releases them in arrival order."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._new: list[Report] = []
        self._waiting: deque[_HeldOutcomes] = deque()
        self._overdue_ticket = 0  # its read index covers the writes that were answered unapplied

    @property
    def is_overdue(self) -> bool:
        """Whether this node has answered a write that it may not have applied yet."""
        return self._overdue_ticket != 0

    @property
    def deadline(self) -> int | None:
        return self._waiting[0].deadline if self._waiting else None

    def screen(self, reports: list[Report]) -> list[Report]:
        """Removes the outcomes that must wait from the reports, and adds those now released."""
        passed: list[Report] = []
        for report in reports:
            if isinstance(report, Completed) and (report.from_peer or self._new):
                self._new.append(report)
            elif isinstance(report, Completed) and self._waiting:  # this node leads by now
                self._waiting[-1].outcomes.append(report)
            elif self._waiting and report.ticket == self._waiting[0].read_ticket:
                passed += self._waiting.popleft().outcomes
            elif self.is_overdue and report.ticket == self._overdue_ticket:
                self._overdue_ticket = 0
            else:
                passed.append(report)
        return passed

    def request_index(self, now: int) -> None:
        if self._new:
            ticket = self._parts.tickets.issue()
            self._parts.replica.read(ticket, None)
            self._parts.turn.has_new_reads = True
            deadline = now + self._parts.limits.command_timeout_us // 2
            self._waiting.append(_HeldOutcomes(ticket, deadline, self._new))
            self._new = []

    def take_overdue(self, now: int) -> list[Report]:
        """Ends the wait at the deadline. The caller must empty all caches."""
        self.request_index(now)
        newest = self._waiting.pop()
        outcomes = self.take_all() + newest.outcomes
        self._overdue_ticket = newest.read_ticket
        return outcomes

    def take_all(self) -> list[Report]:
        """Ends the wait, once all trackers are closing or gone."""
        if self._overdue_ticket:
            self._parts.replica.cancel_read(self._overdue_ticket)
            self._overdue_ticket = 0
        outcomes = [outcome for held in self._waiting for outcome in held.outcomes] + self._new
        while self._waiting:
            self._parts.replica.cancel_read(self._waiting.pop().read_ticket)
        self._new = []
        return outcomes
