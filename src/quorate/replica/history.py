"""Remembers when this node applied its entries, and how much work they were.

A leader uses its history to turn a follower's applied index into a lag in seconds, and into the
work that the follower has yet to do. The log cannot tell either: snapshots shorten it, and a short
script may run for a long time.

The history consists of *marks*, about ten per second. Older marks are thinned out, so that a few
thousand cover any length of time.
"""

from array import array
from bisect import bisect_right
from typing import Final

ENTRY_OVERHEAD_STEPS: Final = 40
"""The work of reading and applying an entry, apart from its commands."""
_BYTES_PER_STEP: Final = 8
"""An entry's size counts as work too, because an application's state machine reports no steps."""
MAX_MARKS: Final = 4_096
_AGE_PER_GAP: Final = 64
"""After thinning, the time between two marks is at least their age divided by this."""


class ApplyHistory:
    """The history of one replica, since it started or restored a snapshot."""

    def __init__(self) -> None:
        self.steps = 0
        """The work of all entries applied so far (`kv.work`); read-only."""
        self._indices = array("q")
        self._steps = array("q")
        self._times = array("q")

    def count(self, *, steps: int, size: int) -> None:
        """Counts an entry that was just applied."""
        self.steps += ENTRY_OVERHEAD_STEPS + steps + size // _BYTES_PER_STEP

    def mark(self, last_applied: int, now: int) -> None:
        if self._indices and last_applied <= self._indices[-1]:
            return
        if len(self._indices) >= MAX_MARKS:
            self._thin_out(now)
        self._indices.append(last_applied)
        self._steps.append(self.steps)
        self._times.append(now)

    def clear(self) -> None:
        """Drops the marks, because a snapshot skips entries whose work is unknown."""
        self._keep([])

    def lag_us(self, index: int, now: int) -> int:
        """Returns how long ago this node went past an index, but at most the history's age."""
        position = bisect_right(self._indices, index)
        return now - self._times[position] if position < len(self._times) else 0

    def steps_at(self, index: int) -> int:
        """Estimates `steps` as of an index. Entries before the history count as average ones."""
        indices, steps = self._indices, self._steps
        position = bisect_right(indices, index)
        if position == len(indices) or len(indices) == 1:
            return steps[-1] if steps else self.steps
        first, last = (position - 1, position) if position else (0, -1)
        between = (steps[last] - steps[first]) * (index - indices[first])
        return steps[first] + between // (indices[last] - indices[first])

    def _thin_out(self, now: int) -> None:
        kept, times = [0], self._times
        for position in range(1, len(times)):
            if (times[position] - times[kept[-1]]) * _AGE_PER_GAP >= now - times[position]:
                kept.append(position)
        self._keep(kept)

    def _keep(self, positions: list[int]) -> None:
        self._indices = array("q", [self._indices[each] for each in positions])
        self._steps = array("q", [self._steps[each] for each in positions])
        self._times = array("q", [self._times[each] for each in positions])
