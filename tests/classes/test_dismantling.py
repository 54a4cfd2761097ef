"""An old state is freed in steps."""

import weakref
from collections import deque
from dataclasses import dataclass

import pytest

from quorate.classes.dismantling import dismantle

COUNT = 6_000


@dataclass(eq=False)
class Holder:
    part: object = None


@pytest.mark.long
@pytest.mark.parametrize("container", [list, set, deque, tuple, lambda each: dict(enumerate(each))])
def test_no_step_frees_much_of_a_nested_container(container):
    alive = weakref.WeakSet()
    items = [Holder() for _ in range(COUNT)]
    alive.update(items)
    steps = dismantle([Holder({"key": [container(items)]})])
    del items
    counts = [COUNT, *(len(alive) for _ in steps), len(alive)]
    assert counts[-1] == 0
    assert max(map(int.__sub__, counts, counts[1:], strict=False)) < COUNT / 2


def test_a_container_with_another_holder_keeps_its_items():
    constant = list(range(COUNT))
    list(dismantle([Holder(constant), [constant]]))
    assert constant == list(range(COUNT))
