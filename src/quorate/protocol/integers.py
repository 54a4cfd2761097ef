"""64-bit integers as text, as Redis accepts them."""

import re

matches_integer = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch  # no blanks, plus or leading zeros
MAX_INTEGER = 2**63 - 1
MAX_TOKEN = 2**31 - 1
"""The largest token that a client may choose for a session of `QUORATE.OPEN`."""


def is_integer(word: bytes) -> bool:
    """Whether `parse_integer` accepts a word."""
    return matches_integer(word) is not None and -MAX_INTEGER - 1 <= int(word) <= MAX_INTEGER
