"""Operations in parts give the same results as Python's built-in ones."""

import random
from operator import itemgetter

import pytest
from tests.support.slice_timers import run_in_slices

from quorate.kv.parts import release, sorted_in_parts, string_parts


@pytest.mark.long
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


def test_long_strings_are_sorted_in_shorter_runs():
    items = random.Random(0).choices(range(500), k=2_000)
    result, pauses = run_in_slices(lambda: sorted_in_parts(items, item_bytes=10**6))
    assert result == sorted(items)
    assert pauses > 30


@pytest.mark.parametrize("long", [0, 1, 20])
def test_long_strings_make_short_parts_that_keep_pairs_together(long):
    strings = [b"a"] * 1_001 + [bytes(400_000)] * long + [b"b"] * 1_001
    parts = list(string_parts(strings))
    assert [each for part in parts for each in part] == strings
    assert all(len(part) % 2 == 0 for part in parts[:-1])
    assert max(sum(map(len, part)) for part in parts) <= 2**20


def test_a_long_list_is_released_with_pauses():
    items = list(range(10_000))
    assert run_in_slices(lambda: release(items, 100))[1] == 99
    assert len(items) == 100
