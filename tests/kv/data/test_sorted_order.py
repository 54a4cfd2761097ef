"""The order of a sorted set beside its twin, one sorted list."""

import random
from bisect import bisect_left, insort

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.kv.data.types.sorted_order import SortedEntries, count_less

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("seed", "size"), [*enumerate([0, 1, 1_025, 2_500, 9_000, 9_000])])
def test_it_changes_like_its_twin_while_a_copy_does_not(seed, size):
    draw = random.Random(seed)
    twin = sorted(draw.randbytes(8) for _ in range(size))
    order, first = SortedEntries(twin), twin.copy()
    copy = order.copy()
    for _ in range(40):
        count, start = draw.choice([1, 30, 900, 2_500]), draw.randint(0, len(twin))
        match draw.choice(["add", "add", "remove", "cut"]):
            case "add":
                near = draw.choice([b"", b"\0\0", b"\xff\xff", draw.randbytes(2)])
                for entry in [near + draw.randbytes(8) for _ in range(count)]:
                    order.add(entry)
                    insort(twin, entry)
            case "remove":
                for entry in twin[start : start + count]:
                    order.remove(entry)
                del twin[start : start + count]
            case "cut":
                order.remove_range(start, min(start + count, len(twin)))
                del twin[start : start + count]
        assert order.between(0, len(order) + 1) == twin
        assert order.between(start, start + count) == twin[start : start + count]
        for rank in range(0, len(twin), 97):
            assert order.between(rank, rank + 1) == [twin[rank]]
            assert order.rank(twin[rank]) == rank
        absent = draw.randbytes(3)
        assert order.rank(absent) == bisect_left(twin, absent)
    assert copy.between(0, size) == first


@given(st.lists(st.binary(max_size=1)).map(sorted), st.binary(max_size=1))
def test_search_finds_what_bisect_finds(ascending, string):
    assert count_less(ascending, string) == bisect_left(ascending, string)
