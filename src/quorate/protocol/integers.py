"""64-bit integers as text, as Redis accepts them."""

import re
from typing import Final

matches_integer = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch  # no blanks, plus or leading zeros
MAX_INTEGER: Final = 2**63 - 1
_MIN_INTEGER: Final = -(2**63)
_MAGNITUDE_BITS: Final = 63
MAX_TOKEN = 2**31 - 1
"""The largest token that a client may choose for a session of `QUORATE.OPEN`."""


def fits_64_bits(number: int) -> bool:
    """Whether a number is a signed integer of 64 bits."""
    # Compiled code compares slowly with numbers as large as the limits.
    return number.bit_length() <= _MAGNITUDE_BITS or number == _MIN_INTEGER


def is_integer(word: bytes) -> bool:
    """Whether `parse_integer` accepts a word."""
    return matches_integer(word) is not None and fits_64_bits(int(word))
