"""The clock on which a holder counts its lease."""

import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)


def lease_time_us() -> int:
    """Returns a monotonic time. On Linux it also counts while the machine is suspended."""
    return (time.monotonic_ns() if _CLOCK is None else time.clock_gettime_ns(_CLOCK)) // 1000
