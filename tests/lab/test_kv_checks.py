"""The checks of what the clients of a key/value test saw."""

import pytest

from quorate.checker import Kind
from quorate.lab.environment.world import CheckFailedError
from quorate.lab.kv.clients import ClientHistory
from quorate.lab.kv.course import check_appends, element
from quorate.lab.runner import Judgement


def elements(client, *numbers):
    return "".join(element(client, number) for number in numbers)


def test_element_has_the_course_s_text():
    assert element(3, 12) == "x 3 12 y"


@pytest.mark.parametrize(
    "value",
    [
        elements(1, 0, 1, 2),
        elements(2, 0) + elements(1, 0, 1) + elements(2, 1) + elements(1, 2),
        elements(1, 0, 1, 2, 3),  # more than the client has counted
        elements(11, 2) + elements(1, 0, 1, 2) + elements(1, 22),  # none is part of another
    ],
)
def test_ordered_elements_pass(value):
    check_appends(1, value, 3)


@pytest.mark.parametrize(
    ("value", "failure"),
    [
        (elements(1, 0, 2), "1 missing element x 1 1 y in Append result x 1 0 yx 1 2 y"),
        (elements(1, 0, 1, 2, 1), "duplicate element x 1 1 y in Append result"),
        (elements(1, 0, 2, 1), "wrong order for element x 1 2 y in Append result"),
        ("", "1 missing element x 1 0 y in Append result "),
    ],
)
def test_failure_has_the_course_s_words(value, failure):
    with pytest.raises(CheckFailedError) as raised:
        check_appends(1, value, 3)
    assert str(raised.value) == failure


# --------------------------------------------------------------------- histories


@pytest.fixture
def history():
    return ClientHistory()


def record(history, kind, argument, result):
    now = 10 * len(history.operations)
    history.record(kind, "k", argument, result, client=0, called=now, now=now + 5)


def failure_of(history):
    return Judgement.on([history.operations]).failure


def test_read_of_last_write_is_linearizable(history):
    record(history, Kind.APPEND, "a", None)
    record(history, Kind.GET, None, "a")
    assert failure_of(history) is None
    assert history.finished == 2


def test_stale_read_is_not_linearizable(history):
    record(history, Kind.APPEND, "a", None)
    record(history, Kind.APPEND, "b", None)
    record(history, Kind.GET, None, "a")
    assert failure_of(history) == "history is not linearizable"


@pytest.mark.parametrize("seen", ["b", "ba"])
def test_unknown_write_may_be_late_or_missing(history, seen):
    history.record_unknown(Kind.APPEND, "k", "a", client=1, called=0)
    record(history, Kind.APPEND, "b", None)
    record(history, Kind.GET, None, seen)
    assert failure_of(history) is None
    assert history.uncertain_keys == {"k"}
    assert history.finished == 2, "unknown writes are not counted"


def test_unknown_write_is_not_doubled(history):
    history.record_unknown(Kind.APPEND, "k", "a", client=1, called=0)
    record(history, Kind.GET, None, "aa")
    assert failure_of(history) == "history is not linearizable"
