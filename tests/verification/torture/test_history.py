"""The recording of calls, and their check against the final values."""

import random

import pytest
from tests.verification.torture.histories import KEY, HistoryBuilder

from quorate.checker import Kind
from quorate.verification.torture.history import (
    CALLS_PER_KEY,
    KEYS_IN_USE,
    AppendErrors,
    CallStatus,
    FinishedCall,
    HistoryRecorder,
)


@pytest.fixture
def recorder():
    return HistoryRecorder(random.Random(1))


def start_write(recorder, client="A", *, sent=(1,)):
    """Starts the next append or put; other calls before it are recorded too."""
    while (call := recorder.start_call(client, 0)).argument is None:
        call.sent.append(0)
        recorder.finish_call(call, CallStatus.UNKNOWN, 0)
    call.sent += sent
    return call


def recorded_times(call):
    """Returns when the operations of this call started and returned, as its history has them."""
    return [(o.called, o.returned) for o in call.history.operations if o.argument == call.argument]


def test_only_last_attempt_returns(recorder):
    call = start_write(recorder, sent=(10, 20, 30))
    recorder.finish_call(call, CallStatus.ACKNOWLEDGED, 35)
    assert recorded_times(call) == [(10, None), (20, None), (30, 35)]
    assert recorder.resent == 2


def test_unknown_write_stays_pending(recorder):
    call = start_write(recorder, sent=(10, 20))
    recorder.finish_call(call, CallStatus.UNKNOWN, 35)
    assert recorded_times(call) == [(10, None), (20, None)]


@pytest.mark.parametrize("status", [CallStatus.NOT_EXECUTED, CallStatus.DISPROVED])
def test_not_executed_write_is_left_out(recorder, status):
    call = start_write(recorder, sent=(10,))
    recorder.finish_call(call, status, 35)
    assert recorded_times(call) == []
    assert call.argument in call.history.not_executed


def test_earlier_attempts_stay_pending(recorder):
    call = start_write(recorder, sent=(10, 20))
    recorder.finish_call(call, CallStatus.NOT_EXECUTED, 35)
    assert recorded_times(call) == [(10, None)]
    assert call.argument not in call.history.not_executed


def test_unsent_write_is_not_executed(recorder):
    call = start_write(recorder, sent=())
    recorder.finish_call(call, CallStatus.UNKNOWN, 35)
    assert recorded_times(call) == []
    assert call.argument in call.history.not_executed
    assert recorder.finished_calls[-1].status is CallStatus.NOT_EXECUTED


def test_elements_are_unique(recorder):
    elements = [start_write(recorder, client).argument for client in "ABAB"]
    assert len(set(elements)) == 4


@pytest.mark.long
def test_full_keys_are_replaced(recorder):
    count = 4 * KEYS_IN_USE * CALLS_PER_KEY
    for number in range(count):
        call = recorder.start_call("A", number)
        call.sent.append(number)
        result = b"value" if call.kind is Kind.GET else None
        recorder.finish_call(call, CallStatus.ACKNOWLEDGED, number, result)
    histories = recorder.histories
    assert len(histories) > 2 * KEYS_IN_USE
    assert len({history.key for history in histories}) == len(histories)
    assert all(len(history.operations) <= CALLS_PER_KEY for history in histories)
    assert sum(len(history.operations) for history in histories) == count
    read = next(o for h in histories for o in h.operations if o.kind is Kind.GET)
    assert read.result == b"value"


def test_only_registers_are_overwritten(recorder):
    calls = [recorder.start_call("A", 0) for _ in range(2000)]
    assert {c.kind for c in calls if not c.history.is_register} == {Kind.GET, Kind.APPEND}
    assert {c.kind for c in calls if c.history.is_register} == set(Kind)


def test_clients_served_since(recorder):
    recorder.finished_calls += [
        FinishedCall("early-1", 20, 15, Kind.APPEND, CallStatus.ACKNOWLEDGED),
        FinishedCall("AsyncClerk-1.4", 30, 20, Kind.PUT, CallStatus.ACKNOWLEDGED),
        FinishedCall("redis-py-2", 40, 1, Kind.APPEND, CallStatus.UNKNOWN),
        FinishedCall("redis-py-3", 40, 1, Kind.GET, CallStatus.ACKNOWLEDGED),
        FinishedCall("Clerk-2", 50, 39, Kind.DELETE, CallStatus.ACKNOWLEDGED),
    ]
    assert recorder.clients_served_since(10) == {"AsyncClerk-1", "Clerk-2"}
    assert recorder.clients_served_since(11) == {"Clerk-2"}
    assert recorder.clients_served_since(60) == set()


def assert_only(check, **errors):
    """Checks that these elements are wrong, and that the history is therefore not linearizable."""
    assert check.append_errors == AppendErrors(**errors)
    assert len(check.illegal) == 1
    assert check.first_illegal is not None
    assert not check.has_passed


def two_appends():
    return HistoryBuilder().append(b"a.1;", 0, 10, length=4).append(b"a.2;", 20, 30, length=8)


def test_right_history_passes():
    check = two_appends().read(b"a.1;", 12, 25).check(b"a.1;a.2;", b"a.1;a.2;", b"a.1;a.2;")
    assert check.has_passed
    assert (check.keys, check.operations) == (1, 3)


@pytest.mark.parametrize("value", [b"a.1;", b"a.1;a.2;"])
def test_unknown_append_may_be_missing(value):
    history = HistoryBuilder().append(b"a.1;", 0, 10)
    assert history.append(b"a.2;", 20, 30, CallStatus.UNKNOWN).check(value).has_passed


@pytest.mark.parametrize("value", [b"a.1;", b"a.1;a.1;", b"a.1;a.1;a.1;"])
def test_resent_command_may_be_repeated(value):
    assert HistoryBuilder().append(b"a.1;", 0, 10, times_sent=3).check(value).has_passed


def test_lost_append():
    assert_only(two_appends().check(b"a.1;"), lost=(b"a.2;",))
    assert_only(two_appends().check(None), lost=(b"a.1;", b"a.2;"))


@pytest.mark.parametrize("status", [CallStatus.ACKNOWLEDGED, CallStatus.UNKNOWN])
def test_duplicated_append(status):
    history = HistoryBuilder().append(b"a.1;", 0, 10, status)
    assert_only(history.check(b"a.1;a.1;"), duplicated=(b"a.1;",))


def test_more_duplicates_than_sent():
    history = HistoryBuilder().append(b"a.1;", 0, 10, times_sent=2)
    assert_only(history.check(b"a.1;a.1;a.1;"), duplicated=(b"a.1;",))


@pytest.mark.parametrize("status", [CallStatus.NOT_EXECUTED, CallStatus.DISPROVED])
def test_not_executed_append_is_present(status):
    history = HistoryBuilder().append(b"a.1;", 0, 10).append(b"a.2;", 20, 30, status)
    assert history.check(b"a.1;").has_passed
    assert_only(history.check(b"a.1;a.2;"), not_executed=(b"a.2;",))


def test_only_last_attempt_not_executed():
    history = HistoryBuilder().append(b"a.1;", 0, 10, CallStatus.NOT_EXECUTED, times_sent=2)
    assert history.check(b"").has_passed
    assert history.check(b"a.1;").has_passed
    assert not history.check(b"a.1;a.1;").has_passed


def test_element_that_was_never_sent():
    assert_only(two_appends().check(b"a.1;b.9;a.2;"), unknown=(b"b.9;",))


def test_stale_read():
    check = two_appends().read(b"a.1;", 40, 50).check(b"a.1;a.2;")
    assert not check.append_errors
    assert len(check.illegal) == 1
    assert not check.has_passed
    assert "a.1;" in check.illegal[0]


def test_wrong_length():
    history = HistoryBuilder().append(b"a.1;", 0, 10, length=4).append(b"a.2;", 20, 30, length=12)
    assert not history.check(b"a.1;a.2;").has_passed


def test_wrong_order():
    check = two_appends().check(b"a.2;a.1;")
    assert not check.append_errors
    assert not check.has_passed


def test_nodes_with_different_values():
    history = HistoryBuilder().append(b"a.1;", 0, 10).append(b"a.2;", 20, 30, CallStatus.UNKNOWN)
    check = history.check(b"a.1;", b"a.1;a.2;")
    assert check.differing == (KEY,)
    assert not check.has_passed
