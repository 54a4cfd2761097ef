r"""Parses the lines typed into `quorate shell`, and formats replies for display.

Control characters are escaped, so a value cannot affect the terminal or imitate another reply. A
displayed string, such as `"a\x00b"`, is also valid input.
"""

import contextlib
import re
from collections.abc import Sequence
from typing import Any

from quorate.protocol.replies import OK, ErrorReply, SimpleString
from quorate.wire.resp_client import ReplyParser, SetReply

_ESCAPED = {"\n": r"\n", "\r": r"\r", "\t": r"\t", "\b": r"\b", "\a": r"\a"}
_QUOTED = _ESCAPED | {'"': r"\"", "\\": r"\\"}
_MEANINGS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

# As in Redis's `sdssplitargs`, a quote may open in the middle of a word, and the closing quote ends
# the word.
_word = re.compile(
    rb"""
    (?P<plain>[^\s"']*)
    (?: "(?P<double>(?:\\.|[^"\\])*)" | '(?P<single>(?:\\'|\\(?!')|[^'\\])*)' )?
    """,
    re.VERBOSE | re.DOTALL,
).match
_blanks = re.compile(rb"\s*").match
_escape = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)

_QUEUED = SimpleString("QUEUED")
_RANGES = {b"ZRANGE", b"ZRANGEBYSCORE", b"ZREVRANGE", b"ZREVRANGEBYSCORE", b"ZRANDMEMBER"}

type ShellReply = (
    int
    | float
    | bytes
    | SimpleString
    | ErrorReply
    | list[ShellReply]
    | dict[Any, ShellReply]
    | tuple[ShellReply, ShellReply]
    | None
)
"""A reply to display. Tuples come from `Shapes`, and pair a member with its score or value."""


# ---------------------------------------------------------------------- typed lines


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


# ---------------------------------------------------------------------- replies


def reply_parser() -> ReplyParser:
    """Returns a parser that preserves status replies and the exact bytes of errors for display."""

    def text(line: bytes) -> str:
        return line.decode(errors="surrogateescape")

    return ReplyParser(
        status=lambda line: SimpleString(text(line)),
        error=lambda line: ErrorReply(*text(line).split(" ", 1)),
    )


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
    """Decodes text and escapes its control characters."""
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


# ---------------------------------------------------------------------- pairs


class Shapes:
    """Puts members beside their scores and values, so that each pair is shown on one line.

    RESP2 sends them as flat arrays of strings, as RESP3 does for scans. Only the command shows what
    such an array means, so the commands of a transaction are remembered for the reply to `EXEC`.
    """

    def __init__(self) -> None:
        self._queued: list[Sequence[bytes]] = []

    def arrange(self, words: Sequence[bytes], reply: ShellReply) -> ShellReply:
        """Returns the reply to a command as it is to be shown."""
        name = words[0].upper()
        if reply == _QUEUED:
            self._queued.append(words)
        elif name == b"MULTI" and reply == OK:
            self._queued = []
        elif name == b"EXEC" and isinstance(reply, list) and len(reply) == len(self._queued):
            return list(map(_arrange, self._queued, reply, strict=False))
        return _arrange(words, reply)


def _arrange(words: Sequence[bytes], reply: ShellReply) -> ShellReply:
    name, *arguments = [word.upper() for word in words]
    match name, reply:
        case b"HGETALL", list(items):
            return dict(_pairs(items))
        case b"HRANDFIELD", list(items) if b"WITHVALUES" in arguments[2:]:
            return [*_pairs(items)]
        case b"HSCAN", [cursor, list(items)] if b"NOVALUES" not in _scan_options(arguments):
            return [cursor, [*_pairs(items)]]
        case b"ZSCAN" | b"ZMPOP" | b"BZMPOP", [head, list(items)]:
            return [head, _scored(items)]
        case b"ZSCORE" | b"ZINCRBY" | b"ZADD", _:
            return _score(reply)
        case b"ZMSCORE" | b"ZRANK" | b"ZREVRANK", list(items):
            return [_score(item) for item in items]
        case _, list(items) if _has_scores(name, arguments):
            return _scored(items)
    return reply


def _scan_options(arguments: list[bytes]) -> list[bytes]:
    """Returns the names of the options up to the first one without a value."""
    return arguments[2::2]


def _has_scores(name: bytes, arguments: list[bytes]) -> bool:
    """Whether a command that has succeeded returns members with scores."""
    if name in {b"ZDIFF", b"ZINTER", b"ZUNION"}:
        return b"WITHSCORES" in arguments[1 + int(arguments[0]) :]
    return name in {b"ZPOPMAX", b"ZPOPMIN"} or (name in _RANGES and b"WITHSCORES" in arguments[1:])


def _pairs(items: list[ShellReply]) -> list[tuple[ShellReply, ShellReply]]:
    """Returns the pairs in a flat array, or in an array of pairs."""
    flat = [part for item in items for part in (item if isinstance(item, list) else [item])]
    return list(zip(flat[::2], flat[1::2], strict=False))


def _scored(items: list[ShellReply]) -> ShellReply:
    return [(member, _score(score)) for member, score in _pairs(items)]


def _score(reply: ShellReply) -> ShellReply:
    if isinstance(reply, bytes):
        with contextlib.suppress(ValueError):
            return float(reply)
    return reply
