"""A `HashedDict` is compared with a dict, and its walks with copies of that dict."""

import random
import weakref
from collections import Counter
from itertools import pairwise
from zlib import crc32

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from tests.kv.examples import few_examples

from quorate.kv.data import hashed_dict
from quorate.kv.data.hashed_dict import BUCKET_KEYS, LAST_TAKEN, HashedDict

MANY = 10 * BUCKET_KEYS


def filled(keys):
    values = HashedDict()
    for key in keys:
        values.set(b"%d" % key, key)
    return values


def all_items(values):
    return [(key, value) for _, key, value in values.items()]


def test_order_follows_from_the_keys():
    straight, winding = filled(range(MANY)), filled(reversed(range(2 * MANY)))
    for key in range(MANY, 2 * MANY):
        assert winding.pop(b"%d" % key) == key
    assert all_items(straight) == all_items(winding)
    hashes = [crc32(key) for key, _ in all_items(straight)]
    assert hashes == sorted(hashes)


def test_items_from_any_position():
    values = filled(range(MANY))
    items = list(values.items())
    for start in range(0, MANY, 97):
        assert list(values.items(items[start][0])) == items[start:]


@pytest.mark.long
def test_each_key_is_equally_likely():
    values, rng = filled(range(60)), random.Random(1)
    drawn = Counter(values.choose(rng.randrange) for _ in range(6_000))
    assert len(drawn) == 60
    assert 50 < min(drawn.values()) < max(drawn.values()) < 200


@pytest.mark.long
@pytest.mark.interpreted
def test_keys_with_equal_hashes(monkeypatch):
    monkeypatch.setattr(hashed_dict, "_crc32", lambda _key: 7)
    values = filled(range(MANY))
    assert sorted(value for _, value in all_items(values)) == list(range(MANY))
    assert sum(map(len, values.walk())) == MANY


@pytest.mark.long
def test_buckets_go_with_their_keys():
    values = filled(range(100 * BUCKET_KEYS))
    walk = values.walk()
    for key in range(100 * BUCKET_KEYS - 1):
        values.pop(b"%d" % key)
    assert sum(map(len, walk)) == 100 * BUCKET_KEYS
    assert len(list(values.walk())) == 1  # a walk over a few keys takes no long time
    values.pop(b"%d" % (100 * BUCKET_KEYS - 1))
    assert values.is_unused


def test_freed_in_steps_that_become_smaller():
    values = filled(range(MANY))
    walk = values.walk()
    lengths = [MANY]
    while values.free(30):
        lengths.append(len(values))
    freed = [before - after for before, after in pairwise([*lengths, 0])]
    assert freed == sorted(freed, reverse=True)
    assert freed[0] == 30
    assert freed[-1] <= LAST_TAKEN
    assert sum(map(len, walk)) == MANY


@pytest.mark.long
@given(
    st.lists(
        st.tuples(
            st.sampled_from([b"", b"key", b"long" * 99]), st.booleans(), st.none() | st.integers()
        )
    )
)
def test_last_key_is_not_answered_from_an_outdated_lookup(changes):
    values, twin = HashedDict(), {}
    for key, uses_copy, value in changes:
        assert (values.get(key), values.hash_of(key)) == (twin.get(key), crc32(key))
        changed = bytes(bytearray(key)) if uses_copy else key
        if value is None:
            assert values.pop(changed) == twin.pop(key, None)
        else:
            assert values.set(changed, value) == twin.get(key)
            twin[key] = value
        assert values.get(key) == twin.get(key)


def test_freed_value_is_not_kept_alive_by_the_last_lookup():
    for free in (lambda each: each.pop(b"key"), lambda each: each.take(1), HashedDict.release):
        values, value = HashedDict(), set()
        values.set(b"key", value)
        reference = weakref.ref(value)
        del value
        free(values)
        assert reference() is None


class Life(RuleBasedStateMachine):
    """Changes and walks in any order."""

    def __init__(self):
        super().__init__()
        self.values = HashedDict()
        self.twin = {}
        self.walk = None

    @rule(first=st.integers(0, 3000), count=st.integers(1, 900), value=st.integers(0, 9))
    def set(self, first, count, value):
        for number in range(first, first + count):
            key = b"%d" % number
            assert self.values.set(key, value) == self.twin.get(key)
            self.twin[key] = value

    @rule(first=st.integers(0, 3000), count=st.integers(1, 900))
    def pop(self, first, count):
        for number in range(first, first + count):
            key = b"%d" % number
            assert self.values.pop(key) == self.twin.pop(key, None)

    @rule()
    def begin_walk(self):
        self.walk, self.walked, self.expected = self.values.walk(), {}, dict(self.twin)

    @precondition(lambda self: self.walk is not None)
    @rule(buckets=st.integers(1, 8))
    def go_on(self, buckets):
        for _ in range(buckets):
            part = next(self.walk, None)
            if part is None:
                assert self.walked == self.expected
                self.walk = None
                return
            assert not self.walked.keys() & part.keys()
            self.walked.update(part)

    @rule()
    def drop_walk(self):
        self.walk = None

    @invariant()
    def same_as_the_twin(self):
        assert len(self.values) == len(self.twin)
        for number in range(0, 3900, 371):
            key = b"%d" % number
            assert self.values.get(key) == self.twin.get(key)
            assert (key in self.values) == (key in self.twin)

    def teardown(self):
        assert dict(all_items(self.values)) == self.twin


TestLife = pytest.mark.long(Life.TestCase)
TestLife.settings = settings(few_examples, stateful_step_count=25)


COLLIDING = (b"plumless", b"buckeroo")


def test_ranks_follow_from_the_keys_while_buckets_split_and_merge():
    assert crc32(COLLIDING[0]) == crc32(COLLIDING[1])
    rng, hashed, present = random.Random(1), HashedDict(), set()
    keys = [word + b"%d" % number for number in range(1_500) for word in COLLIDING]
    for size in (5, 256, 257, 600, 3_000, 2_000, 300, 40, 0, 1_000, 1):
        wanted = set(rng.sample(keys, size))
        for key in sorted(present - wanted):
            hashed.pop(key)
        for key in sorted(wanted):
            hashed.set(key, 1)
        present = wanted
        expected = sorted(present, key=lambda key: (crc32(key), key))
        for each in (hashed, hashed.copy()):
            assert [each.key_at(rank) for rank in range(size)] == expected
            assert each.key_bytes == sum(map(len, present))
