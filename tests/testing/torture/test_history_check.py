import pytest
from tests.testing.torture.histories import KEY, HistoryBuilder

from quorate.testing.torture.history import AppendErrors, CallStatus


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
