r"""Regular expressions for the numbers in RESP's headers, and for whole requests that are small.

A regular expression cannot count, but it can have an alternative for each length. As a tree by
digits, `(?:0\r\n.{0}|1(?:\r\n.{1}|0\r\n.{10}|...)|...)`, it finds the right alternative in as many
steps as the length has digits, and `.{n}` is one jump, however large n is. So these expressions
follow the lengths exactly as a parser does, at about the speed of hiredis, and no bytes inside an
argument can mislead them.

At each point at most one alternative matches, so there is nothing to backtrack into and plain
greedy repeats are enough. (Possessive ones match wrongly in Python 3.11.0 to 3.11.4,
https://github.com/python/cpython/issues/106052.)
"""

import re

from quorate.wire.errors import ProtocolError

SMALL_BULK_BYTES = 99
"""The longest bulk string that counts as small."""
SMALL_REQUEST_ARGUMENTS = 7
"""The most arguments of a small request: `ONCE <session> <seq> <acked> SET <key> <value>`."""
SMALL_REQUEST_BYTES = len("*7\r\n") + SMALL_REQUEST_ARGUMENTS * (len("$99\r\n") + 99 + 2)
"""The longest small request."""
MAX_NUMBER_LINE_BYTES = 32
"""A number of 64 bits fits in a shorter line; a longer line is refused before its end arrives."""

_MAX_REPEATS = 256  # requests per match; the regex engine allocates some bytes for each of them

# As strict as Redis (`string2ll`): no sign but one minus, no leading zero, no space.
_number_line = re.compile(rb"(?:0|-?[1-9][0-9]{0,18})\r\n").match


def read_number(
    buffer: bytes | bytearray, position: int, error_text: str
) -> tuple[int, int] | None:
    r"""Reads the number of a header such as `*3\r\n` or `$11\r\n`.

    Args:
        buffer: the bytes received so far.
        position: the position of the first digit, after the type byte.
        error_text: the text of the error if the line holds no number.

    Returns:
        The number and where the next line begins, or None if the line is incomplete.

    Raises:
        ProtocolError: the line is not a number.
    """
    line = _number_line(buffer, position)
    if line is not None:
        return int(line[0]), line.end()
    available = len(buffer) - position
    if available < MAX_NUMBER_LINE_BYTES and buffer.find(b"\n", position) < 0:
        return None
    raise ProtocolError(error_text)


def _bulk_lengths(prefix: str = "") -> str:
    """What may follow in a bulk string when the digits `prefix` of its length have been read."""
    alternatives = [rf"\r\n.{{{prefix}}}"] if prefix else []
    if prefix != "0":
        alternatives += [
            digit + _bulk_lengths(prefix + digit)
            for digit in "0123456789"
            if int(prefix + digit) <= SMALL_BULK_BYTES
        ]
    return f"(?:{'|'.join(alternatives)})"


def _compile(pattern: str) -> re.Pattern[bytes]:
    return re.compile(pattern.encode(), re.DOTALL)


_small_bulk = rf"(?:\${_bulk_lengths()}\r\n)"
_all_but_last_argument = "|".join(
    rf"{count}\r\n{_small_bulk}{{{count - 1}}}" for count in range(1, SMALL_REQUEST_ARGUMENTS + 1)
)
_large_bulk_header = r"\$([1-9][0-9]{2,9})\r\n"

match_small_requests = _compile(
    rf"(?:(?(2)(?!))()\*(?:{_all_but_last_argument})(?:{_small_bulk}|{_large_bulk_header}))"
    rf"{{0,{_MAX_REPEATS}}}"
).match
"""Matches any number of small requests, even none, and perhaps the beginning of a larger one.

The larger request is small but for its last argument, as in `SET key value`; the match then ends
where the bytes of that argument begin. Group 2 is the length of that argument, and otherwise None:
`(?(2)(?!))` ends the repetition after it. Group 1 marks where the last request begins.
"""

SMALL_REPLIES = 64
match_small_replies = _compile(
    rf"(?:{_small_bulk}|(?::(?:0|-?[1-9][0-9]{{0,17}})|\+OK|\$-1)\r\n){{{SMALL_REPLIES}}}"
).match
"""Matches `SMALL_REPLIES` replies in a row, each a small bulk string, an integer, OK or null."""

small_bulk_runs = tuple(
    (count, _compile(rf"{_small_bulk}{{{count}}}").match) for count in (16, 4, 1)
)
"""For 16, 4 and 1 small bulk strings in a row: the count, and a function that matches them."""
