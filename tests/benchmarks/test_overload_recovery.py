import math

import pytest
from benchmarks.harness.overload.clients import OK, Outcome
from benchmarks.speed.overload import recovery_s


@pytest.mark.parametrize(
    ("half_seconds", "expected_s"), [("....", 0), ("s.s.", 1.5), ("se..", 1), ("...s", math.inf)]
)
def test_recovery_ends_after_the_last_slow_request_or_error(half_seconds, expected_s):
    outcomes = [
        Outcome(number / 2, number / 2 + (kind == "s"), b"NOTEXECUTED" if kind == "e" else OK)
        for number, kind in enumerate(half_seconds)
    ]
    assert recovery_s(outcomes, since=0, normal_s=0.1) == expected_s
