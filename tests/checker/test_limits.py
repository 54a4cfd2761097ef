"""The limits of the search, and long histories that stay far below them."""

import itertools
import random

import pytest

from quorate.checker import Kind, Operation, Outcome, check


def operation(kind, value, called, returned):
    """Makes an operation on key k; `value` is the argument of a write, or the result of a read."""
    is_read = kind is Kind.GET
    return Operation(
        client="A",
        kind=kind,
        key=b"k",
        argument=None if is_read else value,
        result=value if is_read else None,
        called=called,
        returned=returned,
    )


LONG = [operation(Kind.PUT, b"%d" % n, 2 * n, 2 * n + 1) for n in range(1000)]


def test_too_many_steps_are_unknown():
    assert check(LONG, max_steps=999).outcome is Outcome.UNKNOWN
    assert check(LONG, max_steps=1000).outcome is Outcome.OK


def test_undecided_key_has_its_progress():
    (verdict,) = check(LONG, max_steps=10).keys
    assert verdict.linearization == tuple(LONG[:10])
    assert verdict.blocked == LONG[10]


def test_caller_can_end_the_search():
    asked = itertools.count()
    assert check(LONG, is_expired=lambda: next(asked) > 0).outcome is Outcome.UNKNOWN
    assert check(LONG, is_expired=lambda: True).outcome is Outcome.UNKNOWN


def test_illegal_key_beside_undecided_one():
    bad = Operation(client="A", kind=Kind.GET, key=b"z", result=b"x", called=0, returned=1)
    verdict = check([*LONG, bad], max_steps=10)
    assert [key.outcome for key in verdict.keys] == [Outcome.UNKNOWN, Outcome.ILLEGAL]
    assert verdict.outcome is Outcome.ILLEGAL
    assert verdict.worst.key == b"z"


@pytest.mark.long
@pytest.mark.parametrize("kind", [Kind.PUT, Kind.APPEND])
@pytest.mark.parametrize("is_right", [True, False])
def test_many_pending_writes(kind, *, is_right):
    """Of 300 pending writes, reads show each third one; any of the others may have taken effect."""
    history, value = [], b""
    for number in range(300):
        argument = b"%d;" % number
        history.append(operation(kind, argument, 10 * number, None))
        if number % 3 == 0:
            value = argument if kind is Kind.PUT else value + argument
        history.append(operation(Kind.GET, value, 10 * number + 2, 10 * number + 8))
    if not is_right:
        history.append(operation(Kind.GET, b"0;1;0;", 4000, 4001))
    verdict = check(history, max_steps=5000)
    assert verdict.outcome is (Outcome.OK if is_right else Outcome.ILLEGAL)


@pytest.mark.parametrize("argument", [b"x", b"%d;"], ids=["alike", "different"])
@pytest.mark.long
def test_many_unread_concurrent_writes(argument):
    for kind in (Kind.PUT, Kind.APPEND):
        writes = [
            operation(kind, argument.replace(b"%d", b"%d" % n), n, 1000 + n) for n in range(200)
        ]
        wrong = operation(Kind.GET, b"nothing of it", 2000, 2001)
        assert check(writes, max_steps=1000).outcome is Outcome.OK
        assert check([*writes, wrong], max_steps=1000).outcome is Outcome.ILLEGAL


@pytest.mark.long
def test_busy_key_takes_few_steps():
    rng = random.Random(1)
    history, value = [], b""
    for instant in range(0, 20_000, 10):
        kind = rng.choices([Kind.GET, Kind.APPEND, Kind.PUT], [5, 4, 1])[0]
        argument = b"%d;" % instant
        if kind is not Kind.GET:
            value = argument if kind is Kind.PUT else value + argument
        seen = value if kind is Kind.GET else argument
        called, returned = instant - rng.randrange(200), instant + rng.randrange(200)
        history.append(operation(kind, seen, called, returned))
    assert check(history, max_steps=20_000).outcome is Outcome.OK
    history.append(operation(Kind.GET, history[0].argument or b"0;", 30_000, 30_001))
    assert check(history, max_steps=100_000).outcome is Outcome.ILLEGAL


@pytest.mark.long
def test_long_history_needs_no_deep_stack():
    history = [operation(Kind.APPEND, b"", n, n + 1.5) for n in range(60_000)]
    (verdict,) = check(history).keys
    assert len(verdict.linearization) == 60_000
