import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import split_inline

pytestmark = pytest.mark.lowest_versions

BLANKS = b" \t\n\v\f\r"


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"", []),
        (b" \t\v\f\r ", []),
        (b"GET k", [b"GET", b"k"]),
        (b"  GET\tk  ", [b"GET", b"k"]),
        (b'SET k ""', [b"SET", b"k", b""]),
        (b"SET k ''", [b"SET", b"k", b""]),
        (b'"a b" c', [b"a b", b"c"]),
        (b"pre\"a b\" 'c d'", [b"prea b", b"c d"]),
        (rb'"\n\r\t\b\a\\\"\z"', [b'\n\r\t\b\a\\"z']),
        (rb'"\x00\xfF\xg1\x1"', [b"\x00\xffxg1x1"]),
        (rb"'\n\'\\ '", [rb"\n'\\ "]),
        (rb"\n", [rb"\n"]),
        (b"caf\xc3\xa9 \x00", [b"caf\xc3\xa9", b"\x00"]),
    ],
)
def test_split_inline(line, words):
    assert split_inline(line) == words


@pytest.mark.parametrize(
    "line", [b'"', b"'", b'a "b', b"a 'b", b'"a"b', b"'a'b", rb'"a\"', rb"'a\'"]
)
def test_unbalanced_quotes_are_refused(line):
    with pytest.raises(ProtocolError, match="Protocol error: unbalanced quotes in request"):
        split_inline(line)


def test_long_line_takes_linear_time():
    # With an ambiguous expression, backtracking would take exponential time.
    with pytest.raises(ProtocolError):
        split_inline(b'"' + rb"\x" * 16_000 + rb"\'" * 16_000)
    with pytest.raises(ProtocolError):
        split_inline(b"'" + rb"\'" * 32_000)


# --------------------------------------------------------------------------- the twin


def plain_words(line):
    """Redis's `sdssplitargs`, character by character."""
    words = []
    rest = line.lstrip(BLANKS)
    while rest:
        word, rest = plain_word(rest)
        words.append(word)
        rest = rest.lstrip(BLANKS)
    return words


def plain_word(rest):
    word = b""
    while rest and rest[:1] not in b" \t\n\r":
        character, rest = rest[:1], rest[1:]
        if character in b"\"'":
            quoted, rest = plain_quoted(rest, character)
            if rest and rest[:1] not in BLANKS:
                raise ProtocolError("unbalanced")
            return word + quoted, rest
        word += character
    return word, rest


def plain_quoted(rest, quote):
    word = b""
    while rest:
        character, rest = rest[:1], rest[1:]
        if character == quote:
            return word, rest
        if character == b"\\" and rest and quote == b'"':
            character, rest = plain_escape(rest)
        elif character == b"\\" and rest[:1] == quote:
            character, rest = quote, rest[1:]
        word += character
    raise ProtocolError("unbalanced")


def plain_escape(rest):
    digits = rest[1:3]
    if rest[:1] == b"x" and len(digits) == 2 and not digits.strip(b"0123456789abcdefABCDEF"):
        return bytes([int(digits, 16)]), rest[3:]
    escapes = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
    return escapes.get(rest[:1], rest[:1]), rest[1:]


def outcome(split, line):
    try:
        return split(line)
    except ProtocolError:
        return None


@pytest.mark.long
@given(st.text(alphabet="ab \t\v\r\"'\\xnf0", max_size=24).map(str.encode))
def test_split_inline_agrees_with_twin(line):
    assert outcome(split_inline, line) == outcome(plain_words, line)
