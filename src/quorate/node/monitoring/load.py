"""Estimates by sampling how much of its time a node is starved of CPU, or throttles writes.

The server sets a timer for each instant of a fixed schedule. If the timer is late, the event loop
was unavailable at that instant: it was working, waiting for an fsync, or not allowed to run. The
first two are measured, and the rest is starvation. So an idle node is not starved, because its
timers are punctual. Neither is a busy node, because its CPU time explains the late timers.

This costs a command nothing, and covers every cause: a quota, other processes, the hypervisor,
swapping and signals. No single kernel counter does. Delays below `LATE_US` are missed, so the
estimate is on the low side.
"""

from collections import deque
from typing import NamedTuple

PERIOD_US = 261_803
"""100 ms times the square of the golden ratio, so that samples spread evenly over the 100 ms cycle
of a CPU quota."""
LATE_US = 3_000
"""An idle event loop is more punctual than this, although it rounds timers to milliseconds."""
WINDOW_US = 10_000_000


class _Totals(NamedTuple):
    """The running totals at one sample."""

    at: int
    starved_us: int
    throttled_us: int


class LoadMeter:
    """Keeps the samples of about the last `WINDOW_US`."""

    def __init__(self) -> None:
        self.due_at = 0
        """When `sample` should be called next."""
        self._late_us = 0
        self._throttled_us = 0
        self._totals: deque[_Totals] = deque()

    def sample(self, now: int, *, worked_us: int, is_throttling: bool) -> None:
        """Takes the sample that was due at `due_at`, and those that were missed since.

        Args:
            worked_us: the process's total CPU time, plus the event loop's total time in fsync.
            is_throttling: whether the node limits writes for a lagging majority.
        """
        totals = self._totals
        if not totals:
            self.due_at = now
        delay_us = max(0, now - self.due_at)
        covered_us = (delay_us // PERIOD_US + 1) * PERIOD_US
        self.due_at += covered_us
        if delay_us > LATE_US:
            self._late_us += covered_us
        if is_throttling:
            self._throttled_us += covered_us
        totals.append(_Totals(now, self._late_us - worked_us, self._throttled_us))
        while len(totals) > 1 and totals[1].at <= now - WINDOW_US:
            totals.popleft()

    @property
    def starved_percent(self) -> int:
        totals = self._totals
        return self._percent(totals[-1].starved_us - totals[0].starved_us) if totals else 0

    @property
    def throttled_percent(self) -> int:
        totals = self._totals
        return self._percent(totals[-1].throttled_us - totals[0].throttled_us) if totals else 0

    def _percent(self, part_us: int) -> int:
        whole_us = max(WINDOW_US, self._totals[-1].at - self._totals[0].at)
        return min(100, max(0, 100 * part_us // whole_us))
