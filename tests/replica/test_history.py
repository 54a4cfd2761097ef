"""The history turns an applied index into a lag, and into work."""

import pytest

from quorate.replica.history import ENTRY_OVERHEAD_STEPS, MAX_MARKS, ApplyHistory


def history_of(*marks):
    history = ApplyHistory()
    for index, steps, now in marks:
        history.count(steps=steps - ENTRY_OVERHEAD_STEPS, size=0)
        history.mark(index, now)
    return history


def test_lag_starts_with_the_first_missing_entry():
    history = history_of((10, 0, 100), (20, 0, 5_000), (20, 0, 5_500))
    assert [history.lag_us(index, 6_000) for index in (0, 10, 19, 20)] == [5_900, 1_000, 1_000, 0]


def test_work_between_and_before_the_marks():
    history = history_of((10, 0, 1), (20, 100, 2), (30, 900, 3))
    assert [history.steps_at(index) for index in (8, 15, 25, 40)] == [-100, 50, 550, 1_000]


def test_long_lag_stays_accurate():
    end = 3 * MAX_MARKS
    history = history_of(*[(index, 0, index) for index in range(end)])
    for lag in (5, 500, 5_000, 12_000):
        assert history.lag_us(end - lag - 1, end) == pytest.approx(lag, rel=0.04)
