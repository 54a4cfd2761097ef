"""A call that begins in the microsecond of an earlier reply is not concurrent with that call."""

import pytest

from quorate.simulator.checks.history import History, NumberedWrite, Writer, find_overtaken
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.collections import CollectionCall, CollectionHistory

CLERK = Writer(b"clerk", settles=True)


@pytest.mark.parametrize("is_acknowledged", [True, False])
def test_read_that_misses_its_clients_append_is_found(is_acknowledged):
    history = History()
    append = history.begin_append(CLERK, b"k", 0)
    if is_acknowledged:
        history.acknowledged(append, len(append.element), 5)
    else:
        history.unknown(append, 5)
    history.answered(history.begin_read(CLERK, b"k", 5), b"", 9)
    with pytest.raises(HistoryError):
        history.check({b"k": append.element})


def test_read_that_began_just_before_the_reply_may_miss_the_append():
    history = History()
    append, read = history.begin_append(CLERK, b"k", 0), history.begin_read(CLERK, b"k", 5)
    history.acknowledged(append, len(append.element), 5)
    history.answered(read, b"", 9)
    history.check({b"k": append.element})


def test_read_that_misses_a_member_just_added_is_found():
    history = CollectionHistory("k")
    history.calls += [CollectionCall("add", 0, [1], ended=5), CollectionCall("read", 5, ended=9)]
    with pytest.raises(HistoryError, match="lost"):
        history.check(is_queue=False)


def test_write_that_overtakes_one_just_answered_is_found():
    first, second = NumberedWrite(1, 0, 5), NumberedWrite(2, 5, 9)
    assert find_overtaken([second, first]) == (first, second)
