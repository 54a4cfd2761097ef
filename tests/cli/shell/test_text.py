"""How `quorate shell` reads lines, and what it shows of replies."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cli.shell.session import reply_parser
from quorate.cli.shell.text import format_reply, format_text, split_line
from quorate.protocol.replies import ErrorReply, SimpleString


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"", []),
        (b" \t\r\n", []),
        (b"GET greeting\n", [b"GET", b"greeting"]),
        (b"  set  k\tv ", [b"set", b"k", b"v"]),
        (b'set k "two words"', [b"set", b"k", b"two words"]),
        (rb'"a\x00b" "\n\r\t\a\b" "\"\\\q\xZZ"', [b"a\0b", b"\n\r\t\a\b", b'"\\qxZZ']),
        (rb"'it' 'it\'s' 'a\n' '\"'", [b"it", b"it's", rb"a\n", rb"\""]),
        (b"\"\" ''", [b"", b""]),
        (b"pre\"fix ed\" a'b c'", [b"prefix ed", b"ab c"]),
        (rb"back\slash", [rb"back\slash"]),
        ("schön 'für dich'".encode(), ["schön".encode(), "für dich".encode()]),
        (b"\xff\x00", [b"\xff\x00"]),
    ],
)
def test_words(line, words):
    assert split_line(line) == words


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (b'set k "two', 'the quote " at character 7 is not closed'),
        (rb'get "k\"', 'the quote " at character 5 is not closed'),
        (b"it's", "the quote ' at character 3 is not closed"),
        (rb"'k\'", "the quote ' at character 1 is not closed"),
        (b'get "k"x', "a space is missing after the closing quote at character 7"),
        (b"\"a\"'b'", "a space is missing after the closing quote at character 3"),
    ],
)
def test_wrong_quotes(line, error):
    with pytest.raises(ValueError, match=error):
        split_line(line)


@pytest.mark.parametrize(
    ("encoded", "lines"),
    [
        (b"+OK\r\n", ["OK"]),
        (b"$2\r\nOK\r\n", ['"OK"']),
        (b"$-1\r\n", ["(nil)"]),
        (b"_\r\n", ["(nil)"]),
        (b":-3\r\n", ["(integer) -3"]),
        (b",1.5\r\n", ["(double) 1.5"]),
        (b"#t\r\n", ["(true)"]),
        (b"-ERR no \x1b[2J\r\n", [r"(error) ERR no \x1b[2J"]),
        (b"*0\r\n", ["(empty array)"]),
        (b"%0\r\n", ["(empty map)"]),
        (b"~0\r\n", ["(empty set)"]),
        (b"=6\r\ntxt:hi\r\n", ['"hi"']),
        (b"*2\r\n*2\r\n:1\r\n:2\r\n+x\r\n", ["1) 1) (integer) 1", "   2) (integer) 2", "2) x"]),
        (
            b"%2\r\n+a\r\n:1\r\n$1\r\nb\r\n~2\r\n:2\r\n_\r\n",
            ["1) a => (integer) 1", '2) "b" =>', "      1) (integer) 2", "      2) (nil)"],
        ),
    ],
)
def test_shown_replies(encoded, lines):
    (reply,) = reply_parser().receive(encoded)
    assert format_reply(reply) == lines


def test_numbers_are_aligned():
    lines = format_reply([None] * 10)
    assert (lines[0], lines[9]) == (" 1) (nil)", "10) (nil)")


def test_texts_keep_their_lines():
    assert format_text(b"# Server\r\nid:1\r\n\r\nname:\x1b\r\n") == [
        "# Server",
        "id:1",
        "",
        r"name:\x1b",
    ]


strings = st.binary() | st.text().map(lambda text: text.encode(errors="surrogatepass"))


@pytest.mark.long
@given(strings)
def test_shown_strings_can_be_typed(value):
    (shown,) = format_reply(value)
    assert shown.isprintable()
    assert split_line(shown.encode()) == [value]


@given(strings)
@pytest.mark.long
def test_statuses_and_errors_have_no_control_characters(value):
    text = value.decode(errors="surrogateescape")
    for reply in (SimpleString(text), ErrorReply("ERR", text)):
        (shown,) = format_reply(reply)
        assert shown.isprintable()
