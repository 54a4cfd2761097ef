"""`Deadlines` against a sorted list of pairs."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.defragmentation import Mover
from quorate.kv.data.deadlines import NEVER, Deadlines, key_of
from quorate.kv.data.keyspace import Keyspace


def load_as_sample(deadlines, deadline_ms, key):
    deadlines.load(deadline_ms, key, 0)


def load_as_later_key(deadlines, deadline_ms, key):
    deadlines.load(deadline_ms, key, 2**31)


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
    assert deadlines.take_first(due) == keys[:due]
    assert deadlines.take_first(100) == keys[due:]


@pytest.mark.parametrize("distinct_times", [1, 7, 10**9])
@pytest.mark.parametrize("add", [Deadlines.add, load_as_sample, load_as_later_key])
@pytest.mark.parametrize("removed_percent", [0, 25])
@pytest.mark.long
def test_many_deadlines_are_like_a_sorted_list(distinct_times, add, removed_percent):
    random, deadlines, pairs = Random(1), Deadlines(), []
    for turn, added in enumerate([3_000, 100, 2_000, 0, 0, 0, 5]):
        for number in range(added):
            pairs.append((random.randint(1, distinct_times), b"%d:%d" % (number, turn)))
            add(deadlines, *pairs[-1])
        for _ in range(len(pairs) * removed_percent // 100):
            deadlines.remove(*pairs.pop(random.randrange(len(pairs))))
        pairs.sort()
        keys = [key for _, key in pairs]
        if turn == 2:  # this sorts all loaded keys, so the other checks come first in turn 0
            assert [*map(key_of, deadlines.after(b"", 10_000))] == keys
        assert deadlines.key_bytes == sum(map(len, keys))
        assert deadlines.first_ms == (pairs[0][0] if pairs else NEVER)
        for rank in range(0, len(pairs), 1_501):
            assert key_of(deadlines.at(rank)) == keys[rank]
            now_ms = pairs[rank][0]
            assert deadlines.count_due(now_ms) == sum(each <= now_ms for each, _ in pairs)
        assert deadlines.take_first(700) == keys[:700]
        del pairs[:700]


@pytest.mark.long
@pytest.mark.parametrize(("keys", "writes_per_ms"), [(3, 10), (40, 20), (4_000, 3_000)])
def test_renewed_deadlines_stay_in_order(keys, writes_per_ms):
    random, deadlines, by_key = Random(1), Deadlines(), {}
    for write in range(6_000):
        key = (b"%d" % random.randrange(keys)).lstrip(b"0")  # one key is empty
        if key in by_key:
            assert deadlines.remove(by_key.pop(key), key) == key
        by_key[key] = write // writes_per_ms + random.choice([1, 2, 2, 2])
        random.choice([Deadlines.add, load_as_sample, load_as_later_key])(
            deadlines, by_key[key], key
        )
        if write % min(2 * keys, 2_999) == 0:
            assert deadlines.first_ms == min(by_key.values())
            ordered = sorted(sorted(by_key), key=by_key.get)
            assert [*map(key_of, deadlines.after(b"", keys))] == ordered
            for taken in deadlines.take_first(random.randint(0, len(by_key))):
                del by_key[taken]


@pytest.mark.parametrize("first_deadline_ms", [None, 5, 9])
@pytest.mark.parametrize("is_defragmented", [False, True])
def test_index_holds_no_second_copy_of_a_key(first_deadline_ms, is_defragmented):
    database = Keyspace().databases[0]
    for deadline_ms in (first_deadline_ms, 9):
        database.set(b"KEY".lower(), b"value", deadline_ms)
    if is_defragmented:
        list(database.move_in_memory(Mover()))
    [(_, key, _)] = database.items()
    assert database.deadlines.take_first(1)[0] is key
