"""The histogram of `quorate bench`, compared with a sorted list."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cli.bench.latencies import Latencies


@pytest.mark.long
@given(st.lists(st.integers(0, 10**10), min_size=1), st.integers(1, 30))
def test_percentiles_are_less_than_one_percent_too_high(latencies_us, repeats):
    ordered = sorted(latencies_us * repeats)
    histogram = Latencies()
    for latency_us in ordered:
        histogram.add(latency_us)
    found = histogram.percentiles()
    assert (len(histogram), found.max) == (len(ordered), ordered[-1] / 1000)
    for per_mille, found_ms in ((500, found.p50), (990, found.p99), (999, found.p999)):
        exact_ms = ordered[-(-len(ordered) * per_mille // 1000) - 1] / 1000
        assert exact_ms <= found_ms <= min(1.01 * exact_ms, found.max)


def test_no_latency_has_no_percentiles():
    assert Latencies().percentiles() is None
