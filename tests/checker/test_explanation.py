"""The explanation of an illegal history."""

from tests.checker.histories import drawn

from quorate.checker import Operation, check
from quorate.checker.explanation import explain, quote, summarize


def worst(history, max_steps=1000):
    return check(history, max_steps=max_steps).worst


def explained(history):
    return explain(worst(history))


def test_stale_read():
    found = explained(drawn("A: [put a] [put b] [get a]"))
    assert found.headline == 'Nothing explains client A\'s get → "a" (called 19, returned 25).'
    assert found.details == (
        'The longest linearization has 2 of 3 operations; after it the value is "b".',
        'The value was "a" until client A\'s put "b" (called 11, returned 17) took effect.',
        "This operation had returned before the get was called, so the read is stale.",
    )


def test_value_that_never_existed():
    found = explained(drawn("A: [append a] [get aa]"))
    assert found.details[1:] == ('In this order the value is never "aa".',)


def test_lost_write():
    found = explained(drawn("A: [put a] [get -]"))
    assert found.headline.startswith("Nothing explains client A's get → missing")


def test_wrong_length():
    found = explained(drawn("A: [append a =2]"))
    assert found.headline.startswith('Nothing explains client A\'s append "a" → 2')
    assert found.details == (
        "The longest linearization has 0 of 1 operations; after it the value is missing.",
    )


def test_unplaced_has_earlier_writes():
    history = drawn("""
        A: [put a] [get z]
        B:           [put b     ]
        C:                       [put c]
        D: [put d ...
        E: [get ...
    """)
    # The put of c was called later, and pending operations need not have taken effect.
    assert explained(history).unplaced == (history[1], history[2])


def test_undecided_key():
    found = explain(worst(drawn("A: [put a] [put b] [get b]"), max_steps=1))
    assert found.headline.startswith("Not decided: the search reached its limit at client A's")


def test_long_value_is_shortened():
    assert quote(b"a" * 60) == '"' + "a" * 60 + '"'
    assert quote(b"a" * 500 + b"b" * 500) == '"' + "a" * 30 + "…" + "b" * 30 + '" (1,000 bytes)'


def test_control_characters_are_escaped():
    assert quote(b"\x1b[2J\n\xff") == r'"\x1b[2J\n\xff"'
    assert summarize(Operation(client="A", kind="put", key=b"k", argument=b"\x07", called=0)) == (
        r'put "\x07"'
    )
