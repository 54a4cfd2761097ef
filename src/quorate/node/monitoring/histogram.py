"""A latency histogram with 16 equal-width buckets between consecutive powers of two."""

from typing import Final

from quorate.defragmentation import Mover

BOUNDS_US: Final = tuple([1 << bits for bits in range(6, 23)])
"""The bounds of `cumulative`: from 64 microseconds to 4.2 seconds, which is more than the timeout
of a command."""
LONGEST_US: Final = 1 << 27
"""Durations above this limit (134 seconds) fall into the last bucket."""
_SPLIT_BITS: Final = 4


def _bucket_of(duration_us: int) -> int:
    """Returns the index of a duration's bucket. A bucket includes its upper bound."""
    below = min(max(duration_us, 1), LONGEST_US) - 1
    shift = max(0, below.bit_length() - _SPLIT_BITS - 1)
    return (shift << _SPLIT_BITS) + (below >> shift)


def _bound_of(bucket: int) -> int:
    shift = max(0, (bucket >> _SPLIT_BITS) - 1)
    return (bucket - (shift << _SPLIT_BITS) + 1) << shift


class Histogram:
    """Counts durations, given in microseconds."""

    def __init__(self) -> None:
        self.count = 0
        self.sum_us = 0
        self.buckets = [0] * (_bucket_of(LONGEST_US) + 1)

    def add(self, duration_us: int, times: int = 1) -> None:
        self.buckets[_bucket_of(duration_us)] += times
        self.count += times
        self.sum_us += duration_us * times

    def include(self, other: Histogram) -> None:
        """Adds all durations of another histogram."""
        self.buckets = [a + b for a, b in zip(self.buckets, other.buckets, strict=True)]
        self.count += other.count
        self.sum_us += other.sum_us

    def moved(self, mover: Mover) -> Histogram:
        """Returns a copy; see `quorate.defragmentation`."""
        mover.keep(self)
        copy = Histogram()
        copy.include(self)
        return copy

    def cumulative(self) -> list[tuple[int, int]]:
        """Returns each of `BOUNDS_US` with the number of durations that do not exceed it."""
        counts: list[tuple[int, int]] = []
        total = begin = 0
        for bound_us in BOUNDS_US:
            end = _bucket_of(bound_us) + 1
            total += sum(self.buckets[begin:end])
            counts.append((bound_us, total))
            begin = end
        return counts

    def quantile_us(self, per_thousand: int) -> int:
        """Returns a quantile, such as p99 for 990. It may be up to a sixteenth too high."""
        missing = -(-self.count * per_thousand // 1000)
        for bucket, count in enumerate(self.buckets):
            missing -= count
            if missing <= 0:
                return _bound_of(bucket)
        return LONGEST_US
