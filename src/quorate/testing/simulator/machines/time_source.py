"""How time passes on a scheduler: in jumps, or as on the machine's clock.

The one module of the simulator that reads a clock. Code on a scheduler cannot tell which source
of time it has.
"""

import time
from typing import Final, Protocol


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
"""How often a `RealTime` reads how much processor time it has used: that takes a system call."""


class RealTime:
    """Waits take real time, and work takes the processor time that it needs.

    The clock stops while other programs have the processor. All servers of a test share one thread,
    so such a pause would hit all of them at once, and time-outs would expire in a healthy cluster.
    """

    def __init__(self) -> None:
        self._now = 0
        self._restart_at(0)

    def wait_until(self, due: int) -> int:
        passed_ns = time.monotonic_ns() - self._checked_at_ns
        if passed_ns > _CHECK_NS:
            worked_ns = time.thread_time_ns() - self._worked_ns
            self._restart_at(self._begin_ns + min(passed_ns, worked_ns))
            passed_ns = 0
        # Time since the last check counts as work until the next one corrects it. `max`, because
        # time must not go back then.
        self._now = max(self._now, (self._begin_ns + passed_ns) // 1_000)
        if self._now < due:
            time.sleep((due - self._now) / 1_000_000)
            self._now = due
            self._restart_at(due * 1_000)
        return self._now

    def _restart_at(self, begin_ns: int) -> None:
        self._begin_ns = begin_ns
        self._checked_at_ns = time.monotonic_ns()
        self._worked_ns = time.thread_time_ns()
