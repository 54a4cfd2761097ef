"""A frozen copy shows each change that a snapshot could make, and names its place."""

from collections import OrderedDict
from dataclasses import dataclass
from decimal import Decimal

import pytest

from quorate.testing.classes.frozen_copies import find_difference, freeze


@dataclass
class Box:
    item: object


SHARED = [1]


def difference(one, other):
    return find_difference(freeze({"x": one}), freeze({"x": other}))


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (1, True, ("self.x", "1", "True")),
        (1, 1.0, ("self.x", "1", "1.0")),
        (Decimal("1.0"), Decimal(1), ("self.x", "Decimal('1.0')", "Decimal('1')")),
        ([(1,)], [[1]], ("self.x[0]", "tuple([1])", "[1]")),
        ({"a": Box(1)}, {"a": {"item": 1}}, ("self.x['a']", "Box(item=1)", "{'item': 1}")),
        (Box([1, 2]), Box([1]), ("self.x.item[1]", "2", "missing")),
        ({1: 0, 2: 0}, {2: 0, 1: 0}, ("self.x", "{1: 0, 2: 0}", "{2: 0, 1: 0}")),
        (OrderedDict(), {}, ("self.x", "OrderedDict({})", "{}")),
        (
            [SHARED, SHARED],
            [[1], [1]],
            ("self.x[1]", "the list that is also elsewhere (#1)", "[1]"),
        ),
    ],
)
def test_first_difference_is_named(one, other, expected):
    assert difference(one, other) == expected


def test_order_of_a_set_is_no_difference_and_a_cycle_ends():
    one, other = [{0, 8}], [{8, 0}]
    assert list(one[0]) != list(other[0])
    one.append(one)
    other.append(other)
    assert difference(one, other) is None
