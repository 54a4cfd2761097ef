"""Counts durations in buckets whose bounds are powers of two."""

from typing import Final

_FIRST_BITS: Final = 6
_BOUNDED_BUCKETS: Final = 17
BOUNDS_US: Final = tuple([1 << (_FIRST_BITS + number) for number in range(_BOUNDED_BUCKETS)])
"""From 64 microseconds to 4.2 seconds, which is more than the timeout of a command."""


class Histogram:
    """Durations in microseconds.

    Attributes:
        count: the number of durations.
        sum_us: their sum.
    """

    def __init__(self) -> None:
        self.count = 0
        self.sum_us = 0
        self._buckets = [0] * (_BOUNDED_BUCKETS + 1)

    def add(self, duration_us: int, times: int = 1) -> None:
        bucket = ((duration_us - 1) >> _FIRST_BITS).bit_length() if duration_us > 0 else 0
        self._buckets[min(bucket, _BOUNDED_BUCKETS)] += times
        self.count += times
        self.sum_us += duration_us * times

    def cumulative(self) -> list[tuple[int, int]]:
        """Returns each of `BOUNDS_US` with the number of durations that do not exceed it."""
        counts: list[tuple[int, int]] = []
        total = 0
        for number, bound_us in enumerate(BOUNDS_US):
            total += self._buckets[number]
            counts.append((bound_us, total))
        return counts
