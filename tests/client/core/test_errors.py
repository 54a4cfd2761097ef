import pytest

from quorate.client.core.errors import (
    ClerkError,
    LockLostError,
    Meaning,
    NotExecutedError,
    OutcomeUnknownError,
    error_of,
    exception_of,
    meaning_of,
)
from quorate.protocol.replies import ErrorReply

CODES = [
    *("ERR", "NOTEXECUTED", "NOTLEADER", "WINDOW", "TOOMANYSESSIONS", "SESSIONEXPIRED"),
    *("WRONGTYPE", "STALE", "MISMATCH", "UNKNOWN", "UNAVAILABLE"),
]


@pytest.mark.parametrize("code", CODES)
def test_codes_have_exceptions(code):
    assert issubclass(exception_of(code), NotExecutedError | OutcomeUnknownError)


@pytest.mark.parametrize("code", ["BUSY", "err", "", "WRONG"])
def test_unknown_code(code):
    assert meaning_of(code) is Meaning.UNKNOWN
    assert exception_of(code) is OutcomeUnknownError


def test_errors_are_of_two_kinds():
    def subclasses(error):
        for subclass in error.__subclasses__():
            yield subclass
            yield from subclasses(subclass)

    for error in set(subclasses(ClerkError)) - {LockLostError}:
        assert issubclass(error, NotExecutedError) != issubclass(error, OutcomeUnknownError)


def test_lost_lock_is_of_neither_kind():
    """It may end a block that has done its work, so it must not invite a retry."""
    assert not issubclass(LockLostError, NotExecutedError | OutcomeUnknownError)


def test_error_says_that_level_is_too_low():
    advice = "; the cluster has this operation after `quorate member raise-level`"
    for text in ("unknown command 'incrby', with args beginning with: 'k' '1'", "syntax error"):
        assert str(error_of(ErrorReply("ERR", f"{text} "))) == f"ERR {text}{advice}"
    assert str(error_of(ErrorReply("ERR", "no such key"))) == "ERR no such key"
