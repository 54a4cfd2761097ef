"""A server's clock: it starts anywhere, runs too fast or too slow, jumps ahead or stands still.

It never goes back, because it models a monotonic clock (Linux's stands still while the machine is
suspended). Clocks that disagree show whether safety depends on them: a leader with a slow clock
still believes that it leads long after the others have elected another.
"""

from typing import Final

from quorate.testing.simulator.machines.scheduler import Scheduler

FIRST_UNIX_MS: Final = 1_700_000_000_000
"""The true Unix time when a run begins."""

_PERMILLE: Final = 1000


class ServerClock:
    """Converts between virtual time and local time, both in microseconds.

    Args:
        scheduler: virtual time.
        start: the local time now.
        rate_permille: how many local microseconds pass in 1,000 virtual ones.

    Attributes:
        unix_error_ms: how far the server's wall clock is ahead.
    """

    def __init__(
        self, scheduler: Scheduler, *, start: int = 0, rate_permille: int = _PERMILLE
    ) -> None:
        self.unix_error_ms = 0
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
        """Runs at the right rate from now on, or from when it no longer stands still."""
        self._local_base = self.now
        self._virtual_base = max(self._virtual_base, self._scheduler.now)
        self._rate_permille = _PERMILLE
