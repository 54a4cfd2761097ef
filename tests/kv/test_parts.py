"""Work in parts gives what the one call of Python gives."""

import random
from operator import itemgetter

import pytest
from tests.slice_timers import run_in_slices

from quorate.kv.parts import sorted_in_parts


@pytest.mark.parametrize("count", [0, 100, 8_193, 40_000])
@pytest.mark.parametrize("different", [1, 3, 1_000, 10**9])
def test_sorting_in_parts_is_stable_and_pauses(count, different):
    draw = random.Random(count)
    items = [(draw.randrange(different), draw.random()) for _ in range(count)]
    result, pauses = run_in_slices(lambda: sorted_in_parts(items, itemgetter(0)))
    assert result == sorted(items, key=itemgetter(0))
    assert pauses >= count // 8_192


@pytest.mark.parametrize("items", [range(30_000), range(30_000, 0, -1), [2, 1, 1, 1, 0] * 9_000])
def test_sorting_in_parts_needs_no_key(items):
    assert sorted_in_parts(items) == sorted(items)
