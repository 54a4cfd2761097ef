"""Parses and validates 64-bit integers in the text form that Redis accepts."""

import re
from typing import Final

from mypy_extensions import i64

matches_integer = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch  # no blanks, plus or leading zeros
MAX_INTEGER: Final = 2**63 - 1
_MIN_INTEGER: Final = -(2**63)
_MAGNITUDE_BITS: Final = 63
_SAFE_DIGITS: Final = 18
_ZERO: Final = 48
_NINE: Final = 57
MAX_TOKEN = 2**31 - 1
"""The largest token that a client may choose for a session of `QUORATE.OPEN`."""


def fits_64_bits(number: int) -> bool:
    """Whether a number is a signed integer of 64 bits."""
    # Compiled code compares slowly with numbers as large as the limits.
    return number.bit_length() <= _MAGNITUDE_BITS or number == _MIN_INTEGER


def plain_number(word: bytes) -> i64:
    """Parses up to 18 digits without a leading zero; returns -1 for anything else."""
    length: i64 = len(word)
    if length == 0 or length > _SAFE_DIGITS or (length > 1 and word[0] == _ZERO):
        return -1
    number: i64 = 0
    for position in range(length):  # compiled, this is several times faster than `int`
        digit: i64 = word[position]
        if digit < _ZERO or digit > _NINE:
            return -1
        number = 10 * number + digit - _ZERO
    return number


def is_integer(word: bytes) -> bool:
    """Whether `parse_integer` accepts a word."""
    return matches_integer(word) is not None and fits_64_bits(int(word))
