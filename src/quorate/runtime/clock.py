"""The clocks that a running node reads."""

import time
from typing import Final

SLICE_US: Final = 4_000
"""How long a command runs before the node attends to Raft and its other clients."""


def monotonic_us() -> int:
    """Returns the current time for a node, in microseconds of the monotonic clock."""
    return time.monotonic_ns() // 1000


def thread_cpu_us() -> int:
    """Returns how much CPU time the calling thread has used, in microseconds."""
    return time.thread_time_ns() // 1000


def suspended_ms() -> int:
    """Returns how long this machine has been suspended in all. The monotonic clock omits that."""
    clock = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # on macOS, the latter counts it
    return (time.clock_gettime_ns(clock) - time.monotonic_ns()) // 1_000_000


def wall_clock_ms() -> int:
    """Returns this machine's Unix time, in milliseconds."""
    return time.time_ns() // 1_000_000


class SliceClock:
    """Uses the real clock to end the time slices of long commands; see `quorate.slices`."""

    def __init__(self) -> None:
        self._ends_at = 0

    def begin(self) -> None:
        self._ends_at = monotonic_us() + SLICE_US

    def is_over(self, *, may_vary: bool = False) -> bool:  # noqa: ARG002 - only for the simulator
        return monotonic_us() >= self._ends_at
