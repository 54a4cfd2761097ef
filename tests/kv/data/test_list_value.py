"""A `List` behaves as a list of Python does."""

import gc
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.examples import few_examples

from quorate.kv.data.types.list_value import List

pytestmark = pytest.mark.long

sizes = st.sampled_from([0, 1, 2, 63, 64, 65, 127, 128, 129, 256, 700])
changes = st.tuples(
    st.sampled_from(["push", "drop", "replace", "cut"]),
    st.booleans(),
    st.integers(0, 2000),
    sizes,
    sizes,
    st.sampled_from([1, 1, 100, 300]),
)


@few_examples
@given(st.lists(changes, min_size=5, max_size=25))
def test_it_equals_its_twin_and_changes_reach_neither_a_walk_nor_a_copy(changes):
    ours, twin = List(), []
    for turn, (name, is_left, position, removed, added, length) in enumerate(changes):
        walk, copy, before = ours.walk(), ours.copy(), twin.copy()
        new = [b"%d.%0*d" % (turn, length, number) for number in range(added)]
        if name == "push" or not twin:
            ours.push(new, is_left=is_left)
            twin = new[::-1] + twin if is_left else twin + new
        elif name == "drop":
            count = min(removed, len(twin))
            ours.drop(count, is_left=is_left)
            twin = twin[count:] if is_left else twin[: len(twin) - count]
        elif name == "cut":
            start = position % len(twin)
            ours, twin = (
                ours.copy_between(start, min(start + added, len(twin))),
                twin[start:][:added],
            )
        else:
            start = position % len(twin)
            stop = min(start + 1 + removed, len(twin))
            ours.replace(start, stop, new)
            twin[start:stop] = new

        assert (len(ours), ours.content_bytes) == (len(twin), len(b"".join(twin)))
        assert [*ours.from_end(is_left=is_left)] == (twin if is_left else twin[::-1])
        if twin:
            start = position % len(twin)
            assert ours.at(start) == twin[start]
            assert ours.between(start, min(start + added, len(twin))) == twin[start:][:added]
            assert (ours.end(is_left=True), ours.end(is_left=False)) == (twin[0], twin[-1])
        restored = List()
        for part, _ in walk:
            restored.restore(part)
        assert restored.between(0, len(restored)) == copy.between(0, len(copy)) == before


def measure(build):
    """Returns what a function builds, and the bytes that this takes.

    A garbage collection empties Python's free lists, whose size depends on earlier tests.
    """
    gc.collect()
    tracemalloc.start()
    try:
        built = build()
        gc.collect()
        return built, tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("length", [7, 64, 65, 256, 257])
@pytest.mark.parametrize("is_left", [False, True])
def test_a_queue_takes_no_more_memory_than_is_counted(length, is_left):
    def build():
        queue = List()
        for number in range(16_000):  # so that the process's other allocations do not matter
            queue.push([b"%0*d" % (length, number)], is_left=is_left)
            queue.drop(number % 4 // 3, is_left=not is_left)
        return queue

    queue, used = measure(build)
    queue.level = 10
    assert 0.8 * queue.size < used < 1.05 * queue.size


def test_a_list_that_was_thinned_out_takes_little_more_than_a_pointer_for_each_element():
    def build():
        elements = List()
        elements.push([b"x"] * 128 * 3000, is_left=False)
        for position in range(3000):
            elements.replace(position, position + 127, [])
        return elements

    elements, used = measure(build)
    assert len(elements) == 3000
    assert used < 16 * 3000
