"""A sorted set beside its twin, a dict that is sorted for each query."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.examples import few_examples

from quorate.kv.data.types.sorted_value import SortedSet, entries_of, member_of, score_of

pytestmark = pytest.mark.long

members = st.binary(max_size=2) | st.integers(0, 40).map(lambda number: b"%d" % number)
scores = st.floats(allow_nan=False) | st.sampled_from([-1.0, -0.0, 0.0, 1.0])
changes = st.one_of(
    st.tuples(st.just("set"), members, scores),
    st.tuples(st.just("pop"), members),
    st.tuples(st.just("remove"), st.integers(0, 40), st.integers(0, 600)),
)


def ordered(twin):
    return sorted((score, member) for member, score in twin.items())


def assert_equal(value, twin):
    entries = value.entries(0, len(value) + 1)
    assert [(score_of(entry), member_of(entry)) for entry in entries] == ordered(twin)
    assert {member: value.score(member) for member in value.names()} == twin
    assert value.content_bytes == sum(map(len, twin))


@few_examples
@given(st.sampled_from([0, 32, 128, 600]), st.lists(changes), scores, members)
def test_it_changes_like_its_twin_while_a_walk_and_a_copy_do_not(size, steps, score, member):
    first = {b"%d" % number: number % 5 - 2.0 for number in range(size)}
    value, twin = SortedSet(), dict(first)
    if first:
        value.load(entries_of(first))
    walk, copy = value.walk(), value.copy()
    for step in steps:
        match step:
            case "set", name, new:
                assert value.set(name, new) == twin.get(name)
                twin[name] = new
            case "pop", name:
                assert value.pop(name) == twin.pop(name, None)
            case "remove", start, count:
                value.remove_entries(start, value.entries(start, start + count))
                for _, name in ordered(twin)[start : start + count]:
                    del twin[name]
    assert_equal(value, twin)
    assert value.rank(score, member) == sum(pair < (score, member) for pair in ordered(twin))
    assert value.rank_after(score) == sum(each <= score for each in twin.values())
    while value.free(100):
        pass
    restored = SortedSet()
    for part, _ in walk:
        restored.restore(part)
    assert_equal(restored, first)
    assert_equal(copy, first)


@given(st.sets(members), members, st.sampled_from([0.0, 1.0]))
def test_bytes_have_a_rank_among_ascending_members(names, member, rise):
    value = SortedSet()
    for rank, name in enumerate(sorted(names)):
        value.set(name, rank * rise)
    assert value.rank_by_bytes(member) == sum(name < member for name in names)
