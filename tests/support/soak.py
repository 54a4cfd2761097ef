"""Leaves repetitions of a test to `make soak`."""

import pytest


def first_in_ci(first, *others):
    """Returns the values for `parametrize`, all but the first with the marker `soak`."""
    rows = [other if isinstance(other, tuple) else (other,) for other in others]
    return [first, *(pytest.param(*row, marks=pytest.mark.soak) for row in rows)]
