"""Computes latency percentiles for benchmarks, in bounded memory for any number of samples."""

import math
from collections import Counter

import msgspec

_SIGNIFICANT_BITS = 8
"""Latencies (in microseconds) share a bucket if this many leading bits match: under 1% apart."""


class Percentiles(msgspec.Struct, frozen=True):
    """Latency percentiles in milliseconds. `p999` is the 99.9th percentile."""

    p50: float
    p99: float
    p999: float
    max: float


class Latencies:
    """A latency histogram. Its percentiles are never too low, and less than 1% too high."""

    def __init__(self) -> None:
        self._buckets: Counter[int] = Counter()  # keyed by upper bound
        self._longest_us = 0

    def __len__(self) -> int:
        return self._buckets.total()

    def add(self, latency_us: int) -> None:
        dropped_bits = max(0, latency_us.bit_length() - _SIGNIFICANT_BITS)
        self._buckets[latency_us | ((1 << dropped_bits) - 1)] += 1
        self._longest_us = max(self._longest_us, latency_us)

    def percentiles(self) -> Percentiles | None:
        """Returns the percentiles, or None if no latency was recorded."""
        if not self._buckets:
            return None
        return Percentiles(*(self._at(per_mille) / 1000 for per_mille in (500, 990, 999, 1000)))

    def _at(self, per_mille: int) -> int:
        remaining = math.ceil(len(self) * per_mille / 1000)
        for upper_us, count in sorted(self._buckets.items()):
            remaining -= count
            if remaining <= 0:
                return min(upper_us, self._longest_us)
        raise AssertionError("the buckets hold all latencies")
