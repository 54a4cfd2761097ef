"""Measures a period, and how much of it this process was busy."""

import time
from pathlib import Path

from quorate.runtime.clock import monotonic_us

_SCHEDSTAT = Path("/proc/self/schedstat")


class Stopwatch:
    """Starts when it is created."""

    def __init__(self) -> None:
        self._begun_us = monotonic_us()
        self._busy_before_s = _busy_s()

    @property
    def seconds(self) -> float:
        return max(1, monotonic_us() - self._begun_us) / 1e6

    @property
    def busy_share(self) -> float:
        """The share of the time in which the process ran or waited for a processor, 0 to 1."""
        return min(1.0, (_busy_s() - self._busy_before_s) / self.seconds)


def _busy_s() -> float:
    try:
        waited_ns = int(_SCHEDSTAT.read_text().split()[1])
    except OSError:  # only Linux has this file
        waited_ns = 0
    return time.process_time() + waited_ns / 1e9
