r"""Regular expressions for the numbers in RESP headers, and for runs of small replies.

A regular expression cannot count, but it can have one alternative for each string length. The
alternatives form a tree by digit: `(?:0\r\n.{0}|1(?:\r\n.{1}|0\r\n.{10}|...)|...)`. Finding the
right one takes one step per digit, and `.{n}` is a single jump for any n. So the expression follows
the lengths exactly as a parser does, at about the speed of hiredis, and the content of a string
cannot mislead it.

At most one alternative matches at each point, so there is no backtracking and plain greedy repeats
are enough.
"""

import re
from functools import cache

from quorate.wire.errors import ProtocolError

SMALL_BULK_BYTES = 99
"""The longest bulk string that counts as small."""
SMALL_REPLIES = 64
MAX_NUMBER_LINE_BYTES = 32
"""Enough for any 64-bit number. A longer line is rejected without waiting for its end."""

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
    """Returns the pattern for the rest of a bulk string whose length starts with `prefix`."""
    alternatives = [rf"\r\n.{{{prefix}}}"] if prefix else []
    if prefix != "0":
        alternatives += [
            digit + _bulk_lengths(prefix + digit)
            for digit in "0123456789"
            if int(prefix + digit) <= SMALL_BULK_BYTES
        ]
    return f"(?:{'|'.join(alternatives)})"


@cache  # compiling takes milliseconds, and most clients never need the pattern
def small_replies() -> re.Pattern[bytes]:
    """Returns the pattern for `SMALL_REPLIES` small bulk strings, integers, OKs or nulls."""
    reply = rf"\${_bulk_lengths()}|:(?:0|-?[1-9][0-9]{{0,17}})|\+OK|\$-1"
    return re.compile(rf"(?:(?:{reply})\r\n){{{SMALL_REPLIES}}}".encode(), re.DOTALL)
