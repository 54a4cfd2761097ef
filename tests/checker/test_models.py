"""The search works with any sequential specification."""

import pytest

from quorate.checker import Kind, Operation, Outcome, check
from quorate.checker.model import Effect


class Counter:
    """An append adds one, and its result is the sum before: every operation is an UPDATE."""

    def __init__(self, operations):
        self.initial = 0
        self.effects = [Effect.UPDATE] * len(operations)
        self.alike = range(len(operations))
        self.impossible = ()
        self._results = [operation.result for operation in operations]

    def step(self, state, operation):
        return state + 1 if self._results[operation] in (None, state) else None

    @staticmethod
    def is_hopeless(state):  # noqa: ARG004 - no state is
        return False

    @staticmethod
    def lost_reads(before, after):  # noqa: ARG004 - there are no reads
        return frozenset()


def added(result, called, returned):
    return Operation(
        client="A",
        kind=Kind.APPEND,
        key=b"k",
        argument=b"",
        result=result,
        called=called,
        returned=returned,
    )


@pytest.mark.parametrize(
    ("history", "outcome"),
    [
        ([added(0, 0, 1), added(1, 2, 3)], Outcome.OK),
        ([added(1, 0, 2), added(0, 1, 3)], Outcome.OK),
        ([added(1, 0, 1), added(0, 2, 3)], Outcome.ILLEGAL),
        ([added(0, 0, 2), added(0, 1, 3)], Outcome.ILLEGAL),
        ([added(None, 0, None), added(0, 1, 2), added(2, 3, 4)], Outcome.OK),
        ([added(None, 0, None), added(0, 1, 2), added(3, 3, 4)], Outcome.ILLEGAL),
    ],
)
def test_counter(history, outcome):
    assert check(history, model=Counter).outcome is outcome
