"""A queue of actions by time, in virtual or real time, and the fingerprint of what they did.

In virtual time, the clock jumps to the next action that is due. In real time, actions run when the
machine's clock says so (`time_source`).
"""

import heapq
from collections.abc import Callable
from typing import Final

from quorate.codec import crc32c
from quorate.testing.simulator.errors import LivenessError
from quorate.testing.simulator.machines.time_source import TimeSource, VirtualTime

MAX_AT_ONCE: Final = 100_000
"""More actions than this at one time count as an endless loop."""


class Scheduler:
    """Runs actions by time, in microseconds since the start.

    Actions that are due at one time run in the order in which they were scheduled.

    Args:
        time_source: how time passes; virtual by default.

    Attributes:
        now: the present time. It does not change while an action runs.
        is_virtual: whether time is virtual, so that a run can be repeated.
    """

    def __init__(self, time_source: TimeSource | None = None) -> None:
        self.now = 0
        self._time_source = time_source or VirtualTime()
        self.is_virtual = isinstance(self._time_source, VirtualTime)
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._sequence = 0
        self._at_once = 0

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Schedules an action for a time; for now if that has passed."""
        self._sequence += 1
        heapq.heappush(self._queue, (max(time, self.now), self._sequence, action))

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action after a delay in microseconds."""
        self._sequence += 1
        heapq.heappush(self._queue, (self.now + delay, self._sequence, action))

    def run_until(self, time: int, after_each: Callable[[], object]) -> None:
        """Runs all actions that are due up to a time.

        Args:
            time: what `now` is afterwards; in real time it may be a little later.
            after_each: called after each action.

        Raises:
            LivenessError: actions keep running while time stands still.
        """
        while self._queue and self._queue[0][0] <= time:
            self.step()
            after_each()
        self.now = max(self.now, self._time_source.wait_until(time))

    def step(self) -> None:
        """Waits for the next action and runs it.

        Raises:
            LivenessError: nothing is scheduled; or time stands still, as in `run_until`.
        """
        if not self._queue:
            raise LivenessError("deadlock: everything waits, and nothing is scheduled")
        due, _, action = heapq.heappop(self._queue)
        now = self._time_source.wait_until(due)
        if now != self.now:
            self.now = now
            self._at_once = 0
        else:
            self._at_once += 1
            if self._at_once > MAX_AT_ONCE:
                raise LivenessError(f"more than {MAX_AT_ONCE} things happened at {now} us")
        action()


class Trace:
    """A checksum of everything that was sent, and when: equal for runs that were equal."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.checksum = 0
        self._scheduler = scheduler

    def note(self, data: bytes) -> None:
        """Adds some data and the present time. Does nothing in real time, where all runs differ."""
        if self._scheduler.is_virtual:
            self.checksum = crc32c.extend(self.checksum, b"%d %b" % (self._scheduler.now, data))
