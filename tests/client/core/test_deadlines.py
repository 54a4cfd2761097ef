import math
from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.client.core.engine.deadlines import DeadlineHeap, deadline_after

TICKETS = st.integers(min_value=1, max_value=300)


@pytest.mark.long
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("add"), TICKETS, st.integers(min_value=0, max_value=50)),
            st.tuples(st.just("discard"), TICKETS, st.just(0)),
            st.tuples(st.just("due"), st.just(0), st.integers(min_value=0, max_value=50)),
        ),
        max_size=300,
    )
)
def test_deadlines_agree_with_dictionary(steps):
    deadlines = DeadlineHeap()
    twin = {}
    for step, ticket, time in steps:
        if step == "add" and ticket not in twin:
            deadlines.add(ticket, time)
            twin[ticket] = time
        elif step == "discard":
            deadlines.discard(ticket)
            twin.pop(ticket, None)
        elif step == "due":
            due = deadlines.take_due(time)
            assert sorted(due) == sorted(t for t, deadline in twin.items() if deadline <= time)
            times = [twin.pop(t) for t in due]
            assert times == sorted(times)
        assert deadlines.next() == min(twin.values(), default=None)


def test_ended_calls_free_memory():
    """Otherwise the heap would hold every call made within the longest timeout."""
    deadlines = DeadlineHeap()
    for ticket in range(10_000):
        deadlines.add(ticket, ticket + 1_000_000)
        deadlines.discard(ticket)
    assert deadlines.next() is None
    deadlines.add(10_000, 5)
    assert deadlines.take_due(2_000_000) == [10_000]


def test_deadline_after():
    assert deadline_after(1.5, now=100) == 1_500_100
    assert deadline_after(0, now=100) == 100


@pytest.mark.parametrize("timeout", [None, math.inf, 1e308])
def test_no_timeout_no_deadline(timeout):
    assert deadline_after(timeout, now=100) is None


@pytest.mark.parametrize("timeout", [0.5, Decimal("0.5"), Fraction(1, 2)])
def test_timeout_may_be_any_number(timeout):
    assert deadline_after(timeout, now=100) == 500_100


@pytest.mark.parametrize("timeout", [-1, math.nan])
def test_invalid_timeout_is_refused(timeout):
    with pytest.raises(ValueError, match="0 or more"):
        deadline_after(timeout, now=100)
