"""`Deadlines` against a sorted list of pairs."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.kv.data.deadlines import NEVER, Deadlines, key_of

times = st.integers(1, 20) | st.integers(1, NEVER - 1)


@pytest.mark.long
@given(st.dictionaries(st.binary(max_size=3), times, max_size=60), times, st.integers(0, 9))
def test_deadlines_are_like_a_sorted_list(by_key, now_ms, count):
    deadlines = Deadlines()
    for key, deadline_ms in by_key.items():
        deadlines.add(deadline_ms, key)
    for key in [*by_key][::3]:
        deadlines.remove(by_key.pop(key), key)
    pairs = sorted((deadline_ms, key) for key, deadline_ms in by_key.items())
    keys = [key for _, key in pairs]
    due = sum(deadline_ms <= now_ms for deadline_ms, _ in pairs)

    assert deadlines.first_ms == min(by_key.values(), default=NEVER)
    assert deadlines.count_due(now_ms) == due
    assert [*map(key_of, deadlines.after(b"", count))] == keys[:count]
    for rank in range(len(keys)):
        assert [*map(key_of, deadlines.after(deadlines.at(rank), 2))] == keys[rank + 1 : rank + 3]
    if later := [deadline_ms for deadline_ms, _ in pairs[due:]]:
        samples = later[:: (len(later) + 15) // 16]
        assert deadlines.mean_ms(due) == sum(samples) // len(samples)
    assert [*map(key_of, deadlines.take_first(due))] == keys[:due]
    deadlines.free(count)
    assert [*map(key_of, deadlines.after(b"", 60))] == keys[due : max(0, len(keys) - count)]
