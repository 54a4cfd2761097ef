r"""Commands as people type them, and replies as `quorate shell` shows them.

What is shown holds no control characters, so a value cannot change the terminal or look like
another reply. A shown string can be typed again: `"a\x00b"`.
"""

import re

from quorate.cli.shell.connection import ShellReply
from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.wire.resp_client import SetReply

_ESCAPED = {"\n": r"\n", "\r": r"\r", "\t": r"\t", "\b": r"\b", "\a": r"\a"}
_QUOTED = _ESCAPED | {'"': r"\"", "\\": r"\\"}
_MEANINGS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

# Like `sdssplitargs` in Redis: quotes may begin in the middle of a word, and end it. No repeat is
# possessive: those match wrongly before Python 3.11.5.
_word = re.compile(
    rb"""
    (?P<plain>[^\s"']*)
    (?: "(?P<double>(?:\\.|[^"\\])*)" | '(?P<single>(?:\\'|\\(?!')|[^'\\])*)' )?
    """,
    re.VERBOSE | re.DOTALL,
).match
_blanks = re.compile(rb"\s*").match
_escape = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)


def split_line(line: bytes) -> list[bytes]:
    r"""Splits a line into a command and its arguments, as `redis-cli` does.

    Words may be in double quotes, with escapes such as `\n` and `\x00`, or in single quotes, where
    only `\'` is an escape.

    Raises:
        ValueError: a quote is not closed, or a word follows a closing quote without a space.
    """
    words = []
    position = _end_of_blanks(line, 0)
    while position < len(line):
        found = _word(line, position)
        assert found is not None, "a word may be empty"
        end = found.end()
        position = _end_of_blanks(line, end)
        if position == end < len(line):
            character = line[end : end + 1].decode(errors="replace")
            if found["double"] is None and found["single"] is None:
                raise ValueError(f"the quote {character} at character {end + 1} is not closed")
            raise ValueError(f"a space is missing after the closing quote at character {end}")
        double = _escape.sub(_unescape, found["double"] or b"")
        single = (found["single"] or b"").replace(rb"\'", b"'")
        words.append(found["plain"] + double + single)
    return words


def _end_of_blanks(line: bytes, position: int) -> int:
    blanks = _blanks(line, position)
    assert blanks is not None, "there may be none"
    return blanks.end()


def _unescape(found: re.Match[bytes]) -> bytes:
    if found[1] is not None:
        return bytes([int(found[1], 16)])
    return _MEANINGS.get(found[2], found[2])


def format_reply(reply: ShellReply) -> list[str]:
    """Returns the lines that show a reply; the elements of arrays and maps are numbered."""
    match reply:
        case None:
            return ["(nil)"]
        case bool():
            return [f"({str(reply).lower()})"]
        case int():
            return [f"(integer) {reply}"]
        case float():
            return [f"(double) {reply!r}"]
        case bytes():
            return [f'"{_printable(_decode(reply), _QUOTED)}"']
        case SimpleString(text):
            return [_printable(text, _ESCAPED)]
        case ErrorReply():
            return [f"(error) {_printable(str(reply), _ESCAPED)}"]
        case tuple():
            return _format_pair(*reply)
        case SetReply() if not reply:
            return ["(empty set)"]
        case dict():
            return _number([_format_pair(*pair) for pair in reply.items()]) or ["(empty map)"]
        case _:
            return _number([format_reply(element) for element in reply]) or ["(empty array)"]


def as_word(value: bytes, *, is_quoted: bool) -> str:
    """Returns a word without blanks that `split_line` reads as this value; quoted if need be."""
    text = _decode(value)
    escaped = _printable(text, _QUOTED | {" ": r"\x20"})
    is_plain = text and escaped == text and "'" not in text
    return text if is_plain and not is_quoted else f'"{escaped}"'


def format_text(text: bytes) -> list[str]:
    """Returns the lines of a text that was written for people, such as the reply to `INFO`."""
    return [escape(line) for line in re.split(rb"\r?\n", text.rstrip())]


def escape(text: bytes) -> str:
    """Returns a text without the control characters in it."""
    return _printable(_decode(text), _ESCAPED)


def _format_pair(key: ShellReply, value: ShellReply) -> list[str]:
    (shown_key,) = format_reply(key)
    first, *others = format_reply(value)
    if others:
        return [f"{shown_key} =>", *(f"   {line}" for line in (first, *others))]
    return [f"{shown_key} => {first}"]


def _number(elements: list[list[str]]) -> list[str]:
    digits = len(str(len(elements)))
    indent = " " * (digits + 2)
    return [
        f"{indent if position else f'{number:>{digits}}) '}{line}"
        for number, lines in enumerate(elements, 1)
        for position, line in enumerate(lines)
    ]


def _decode(value: bytes) -> str:
    return value.decode(errors="surrogateescape")


def _printable(text: str, escapes: dict[str, str]) -> str:
    """Replaces the characters in `escapes`, and those that a terminal does not print as such."""
    return "".join(
        escapes.get(character) or (character if character.isprintable() else _bytes_of(character))
        for character in text
    )


def _bytes_of(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))
