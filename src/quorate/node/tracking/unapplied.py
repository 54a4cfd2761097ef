"""Holds the outcomes of writes that the leader has answered, until this node has applied them.

Only then does a follower know which keys to invalidate. The leader's answer names no entry, so the
follower asks for a read index, which covers all writes that were answered before.
"""

from collections import deque

from quorate.node.turn import NodeParts
from quorate.replica.outcomes import Completed, Report


class UnappliedWrites:
    """Outcomes leave in the order in which they came."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._new: list[Report] = []
        self._waiting: deque[tuple[int, list[Report]]] = deque()  # with the ticket of their read

    def screen(self, reports: list[Report]) -> list[Report]:
        """Returns the reports without the outcomes that wait, and with those that have waited."""
        passed: list[Report] = []
        for report in reports:
            if isinstance(report, Completed) and (report.from_peer or self._new):
                self._new.append(report)
            elif isinstance(report, Completed) and self._waiting:  # this node leads by now
                self._waiting[-1][1].append(report)
            elif self._waiting and report.ticket == self._waiting[0][0]:
                passed += self._waiting.popleft()[1]
            else:
                passed.append(report)
        return passed

    def request_index(self) -> None:
        if self._new:
            ticket = self._parts.tickets.issue()
            self._parts.replica.read(ticket, None)
            self._parts.turn.has_new_reads = True
            self._waiting.append((ticket, self._new))
            self._new = []

    def take_all(self) -> list[Report]:
        """Ends the wait, because no cache depends on this node any more."""
        outcomes = [outcome for _, some in self._waiting for outcome in some] + self._new
        while self._waiting:
            self._parts.replica.cancel_read(self._waiting.pop()[0])
        self._new = []
        return outcomes
