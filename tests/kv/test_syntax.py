import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.kv.definitions.syntax import Syntax, as_keyword, parse_integer
from quorate.kv.errors import RefusedError

SET = Syntax("SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | KEEPTTL]")


@pytest.mark.parametrize(
    ("text", "arity", "keys"),
    [
        ("DBSIZE", 1, (0, 0, 0)),
        ("GET key", 2, (1, 1, 1)),
        ("DEL key [key ...]", -2, (1, -1, 1)),
        ("MSET key value [key value ...]", -3, (1, -1, 2)),
        ("SET key value [NX | XX] [EX seconds]", -3, (1, 1, 1)),
        ("SCAN cursor [MATCH pattern]", -2, (0, 0, 0)),
        ("PING [message]", -1, (0, 0, 0)),
        ("INFO [section ...]", -1, (0, 0, 0)),
    ],
)
def test_arity_and_keys(text, arity, keys):
    syntax = Syntax(text)
    assert (syntax.arity, syntax.keys) == (arity, keys)


def test_options_in_any_order():
    arguments, options = SET.parse([b"SET", b"k", b"v", b"px", b"5", b"Nx"])
    assert arguments == [b"k", b"v"]
    assert options == {"PX": 5, "NX": 1}


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("NX XX", "syntax error"),
        ("EX 1 PX 1", "syntax error"),
        ("EX", "syntax error"),
        ("SOON", "syntax error"),
        ("EX soon", "value is not an integer or out of range"),
        ("EX 9223372036854775808", "value is not an integer or out of range"),
        ("EX 01", "value is not an integer or out of range"),
    ],
)
def test_wrong_options(options, text):
    with pytest.raises(RefusedError) as error:
        SET.parse([b"SET", b"k", b"v", *options.encode().split()])
    assert error.value.text == text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("GET key", "GET"),
        ("GET key", "GET a b"),
        ("MSET key value [key value ...]", "MSET a 1 b"),
        ("PING [message]", "PING a b"),
        ("SET key value [NX]", "SET a"),
    ],
)
def test_wrong_number_of_arguments(text, words):
    with pytest.raises(RefusedError, match="wrong number of arguments for"):
        Syntax(text).parse(words.encode().split())


@given(st.text("-0159/: ", max_size=21) | st.integers(-(2**64), 2**64).map(str))
@example("-0")
@example(str(2**63))
@example(str(2**63 - 1))
@example(str(-(2**63)))
@example(str(-(2**63) - 1))
@pytest.mark.long
def test_integer_has_64_bits_and_one_spelling(text):
    if (
        text.removeprefix("-").isdigit()
        and str(int(text)) == text
        and -(2**63) <= int(text) < 2**63
    ):
        assert parse_integer(text.encode()) == int(text)
    else:
        with pytest.raises(RefusedError, match="not an integer"):
            parse_integer(text.encode())


@pytest.mark.long
@given(st.binary(max_size=32))
@example(b"COUNTa")
def test_keyword_is_in_capitals(argument):
    assert as_keyword(argument) == argument.upper()
