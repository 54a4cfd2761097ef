"""The judge of transactions agrees with a search through all orders."""

from itertools import permutations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.checker.transactions import Executed, NotSerializableError, check_transactions


def transaction(begun, ended, read=None, written=None, counted=None, client="c"):
    return Executed(
        client=client,
        begun=begun,
        ended=ended,
        read=read or {},
        written=written or {},
        counted=counted or {},
    )


def is_explained(order):
    """Whether these transactions, executed one after the other, give what was read."""
    values, sums = {}, {}
    for each in order:
        if any(values.get(key) != value for key, value in each.read.items()):
            return False
        values.update(each.written)
        for key, total in each.counted.items():
            if sums.get(key, 0) + 1 != total:
                return False
            sums[key] = total
    return not any(
        later.ended is not None and later.ended <= earlier.begun and later.begun < earlier.begun
        for position, earlier in enumerate(order)
        for later in order[position + 1 :]
    )


def is_serializable(history):
    return any(is_explained(order) for order in permutations(history))


@st.composite
def histories(draw):
    """What a few transactions could have seen, rightly or not."""
    count = draw(st.integers(1, 5))
    history = []
    for number in range(count):
        begun = draw(st.integers(0, 8))
        keys = draw(st.sets(st.sampled_from("ab"), min_size=1))
        writers = st.none() | st.integers(0, count - 1)
        read = {key: None if (by := draw(writers)) is None else f"{by}" for key in keys}
        written = {key: f"{number}" for key in keys if draw(st.booleans())}
        counted = {"n": draw(st.integers(1, 5))} if draw(st.booleans()) else {}
        ended = begun + draw(st.integers(0, 4))
        history.append(transaction(begun, ended, read, written, counted))
    return history


@pytest.mark.long
@settings(max_examples=300)
@given(histories())
def test_agrees_with_all_orders(history):
    try:
        check_transactions(history)
    except NotSerializableError:
        assert not is_serializable(history)
    else:
        assert is_serializable(history)


def test_half_a_transaction():
    history = [
        transaction(0, 1, {"a": None, "b": None}, {"a": "1", "b": "1"}),
        transaction(2, 3, {"a": "1", "b": None}),
    ]
    with pytest.raises(NotSerializableError, match="came before"):
        check_transactions(history)


def test_lost_change():
    history = [
        transaction(0, 5, {"a": None}, {"a": "1"}),
        transaction(0, 5, {"a": None}, {"a": "2"}),
    ]
    with pytest.raises(NotSerializableError, match="both have replaced a = None"):
        check_transactions(history)


def test_old_values_after_the_end_of_a_write():
    history = [transaction(0, 1, {"a": None}, {"a": "1"}), transaction(2, 3, {"a": None})]
    with pytest.raises(NotSerializableError):
        check_transactions(history)
    history[1] = transaction(0, 3, {"a": None})
    assert check_transactions(history) == 2


def test_transaction_without_a_reply():
    lost = transaction(0, None, {"a": None}, {"a": "1"})
    assert check_transactions([lost, transaction(5, 6, {"a": None})]) == 1
    assert check_transactions([lost, transaction(5, 6, {"a": "1"})]) == 2
    seen = [lost, transaction(5, 6, {"a": "1"}), transaction(7, 8, {"a": None})]
    with pytest.raises(NotSerializableError):
        check_transactions(seen)


def test_counter_that_jumps():
    history = [transaction(0, 1, counted={"n": 1}), transaction(2, 3, counted={"n": 3})]
    with pytest.raises(NotSerializableError, match="increased 2 times, and counts 3"):
        check_transactions(history)
    lost = Executed(client="c", begun=0, ended=None, counting=("n",))
    assert check_transactions([lost, *history]) == 2


@pytest.mark.long
def test_long_history():
    history = [
        transaction(n, n + 5, {"a": f"{n - 1}" if n else None}, {"a": f"{n}"}, {"n": n + 1})
        for n in range(20_000)
    ]
    assert check_transactions(history) == 20_000


def test_read_at_the_instant_of_a_reply_sees_its_write():
    write = transaction(0, 5, read={"k": None}, written={"k": "a"})
    with pytest.raises(NotSerializableError):
        check_transactions([write, transaction(5, 9, read={"k": None})])
