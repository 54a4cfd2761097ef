"""Simulated time: the event queue, and each server's local clock.

In virtual time, the scheduler jumps straight to the next due action. In real time, which the lab
offers as an option, the scheduler waits for the machine's clock. Scheduled code cannot tell the
difference, and `RealTime` is the only part of the simulator that reads a real clock.

A server's clock starts at an arbitrary value, and may run fast or slow, jump ahead or stand still.
It never goes backwards, because it models a monotonic clock. (Linux's monotonic clock stands still
while the machine is suspended.) Skewed clocks reveal whether safety depends on timing. For example,
a leader with a slow clock believes that it still leads long after a new leader was elected.
"""

import heapq
import time
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from quorate.codec import crc32c
from quorate.simulator.violations import LivenessError

# ---------------------------------------------------------------------- how time passes


class TimeSource(Protocol):
    """Decides how long a wait takes."""

    def wait_until(self, due: int) -> int:
        """Returns the present time in microseconds, once it is `due` or later."""
        ...


class VirtualTime:
    """Time jumps to whatever is due next."""

    def wait_until(self, due: int) -> int:
        return due


_CHECK_NS: Final = 1_000_000
"""The interval at which `RealTime` reads its CPU time, which costs a system call."""
_MAX_OVERSLEEP_US: Final = 1_000
"""Each sleep ends a little late, and that time counts. More than this is due to a busy CPU."""


class RealTime:
    """A time source in which waits take real time, and work takes its CPU time.

    The clock stops while other processes use the CPU. All servers in a test share one thread, so
    such a pause would hit them all at once, and timeouts would expire in a healthy cluster.
    """

    def __init__(self) -> None:
        self._now = 0
        self._restart_at(0)

    def wait_until(self, due: int) -> int:
        passed_ns = time.monotonic_ns() - self._checked_at_ns  # noqa: TID251 - real time
        if passed_ns > _CHECK_NS:
            worked_ns = time.thread_time_ns() - self._worked_ns
            self._restart_at(self._begin_ns + min(passed_ns, worked_ns))
            passed_ns = 0
        # The time since the last check counts as work until the next check corrects it. `max` keeps
        # that correction from moving time backwards.
        self._now = max(self._now, (self._begin_ns + passed_ns) // 1_000)
        if self._now < due:
            asleep_at_ns = time.monotonic_ns()  # noqa: TID251 - real time
            time.sleep((due - self._now) / 1_000_000)
            woke_at = self._now + (time.monotonic_ns() - asleep_at_ns) // 1_000  # noqa: TID251
            self._now = min(max(woke_at, due), due + _MAX_OVERSLEEP_US)
            self._restart_at(self._now * 1_000)
        return self._now

    def _restart_at(self, begin_ns: int) -> None:
        self._begin_ns = begin_ns
        self._checked_at_ns = time.monotonic_ns()  # noqa: TID251 - real time
        self._worked_ns = time.thread_time_ns()


# ---------------------------------------------------------------------- the scheduler

MAX_AT_ONCE: Final = 100_000
"""More actions than this in a single instant are treated as an endless loop."""
_push: Final = heapq.heappush
_pop: Final = heapq.heappop


_Scheduled = tuple[int, int, Callable[[], None]]
"""Time, sequence number and action."""


def _is_before(one: _Scheduled, other: _Scheduled) -> bool:
    return one[0] < other[0] or (one[0] == other[0] and one[1] < other[1])


class Scheduler:
    """Runs actions in time order. Times are in microseconds since the start.

    Actions that are due at the same time run in the order in which they were scheduled.
    """

    def __init__(self, time_source: TimeSource | None = None) -> None:
        self.now = 0
        """The present time. It does not change while an action runs."""
        self._time_source = time_source or VirtualTime()
        self.is_virtual = isinstance(self._time_source, VirtualTime)
        """Whether time is virtual, which makes a run reproducible."""
        self._queue: list[_Scheduled] = []
        # Actions without a delay are already in order, so a deque saves them a pass through the
        # whole heap.
        self._undelayed: deque[_Scheduled] = deque()
        self._when_idle: deque[Callable[[], None]] = deque()
        self._sequence = 0
        self._at_once = 0

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Schedules an action for `time`, or for now if `time` has passed."""
        self._sequence += 1
        _push(self._queue, (max(time, self.now), self._sequence, action))

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action after a delay in microseconds."""
        self._sequence += 1
        if delay:
            _push(self._queue, (self.now + delay, self._sequence, action))
        else:
            self._undelayed.append((self.now, self._sequence, action))

    def when_idle(self, action: Callable[[], None]) -> None:
        """Schedules an action behind all actions without a delay, and those that they add."""
        self._when_idle.append(action)

    def run_until(self, time: int, after_each: Callable[[], object]) -> None:
        """Runs all actions that are due up to a time.

        Args:
            time: what `now` is afterwards; in real time it may be a little later.

        Raises:
            LivenessError: actions keep running while time stands still.
        """
        queue, undelayed = self._queue, self._undelayed
        while (
            (queue and queue[0][0] <= time)
            or (undelayed and undelayed[0][0] <= time)
            or (self._when_idle and self.now <= time)
        ):
            self.step()
            after_each()
        self.now = max(self.now, self._time_source.wait_until(time))

    def step(self) -> None:
        """Waits for the next action and runs it.

        Raises:
            LivenessError: nothing is scheduled; or time stands still, as in `run_until`.
        """
        queue, undelayed = self._queue, self._undelayed
        if self._when_idle and not undelayed:
            self.after(0, self._when_idle.popleft())
        if undelayed and (not queue or _is_before(undelayed[0], queue[0])):
            due, _, action = undelayed.popleft()
        elif queue:
            due, _, action = _pop(queue)
        else:
            raise LivenessError("deadlock: everything waits, and nothing is scheduled")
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
    """A checksum of all sent data and its timing. Identical runs have the same checksum."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.checksum = 0
        self._scheduler = scheduler

    def note(self, data: bytes) -> None:
        """Adds some data and the present time. Does nothing in real time, where all runs differ."""
        if self._scheduler.is_virtual:
            self.checksum = crc32c.extend(self.checksum, b"%d %b" % (self._scheduler.now, data))


# ---------------------------------------------------------------------- clocks of servers

FIRST_UNIX_MS: Final = 1_700_000_000_000
"""The true Unix time when a run begins."""

_PERMILLE: Final = 1000


class ServerClock:
    """Converts between virtual time and local time, both in microseconds.

    Args:
        start: the local time now.
        rate_permille: how many local microseconds pass in 1,000 virtual ones.
    """

    def __init__(
        self, scheduler: Scheduler, *, start: int = 0, rate_permille: int = _PERMILLE
    ) -> None:
        self.unix_error_ms = 0
        """How far the server's wall clock is ahead."""
        self._scheduler = scheduler
        self._rate_permille = rate_permille
        self._virtual_base = scheduler.now
        self._local_base = start

    @property
    def now(self) -> int:
        """The local time."""
        elapsed = self._scheduler.now - self._virtual_base
        if elapsed <= 0:
            return self._local_base
        return self._local_base + elapsed * self._rate_permille // _PERMILLE

    @property
    def unix_ms(self) -> int:
        """What the server's wall clock shows."""
        return FIRST_UNIX_MS + self._scheduler.now // 1000 + self.unix_error_ms

    def virtual_time(self, local: int) -> int:
        """Returns the first virtual time at which the clock shows `local`, if it does not jump."""
        wait = (local - self._local_base) * _PERMILLE
        return self._virtual_base - (-wait // self._rate_permille)

    def jump(self, duration_us: int) -> None:
        self._local_base += duration_us

    def stop_for(self, duration_us: int) -> None:
        """Stops the clock for a while; it then continues from the time at which it stopped."""
        self._local_base = self.now
        self._virtual_base = max(self._virtual_base, self._scheduler.now + duration_us)

    def correct_rate(self) -> None:
        """Makes the clock run at the correct rate from now on, or from when it resumes."""
        self._local_base = self.now
        self._virtual_base = max(self._virtual_base, self._scheduler.now)
        self._rate_permille = _PERMILLE
