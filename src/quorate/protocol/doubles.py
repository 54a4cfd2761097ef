"""Parses and formats doubles as Redis 7.2 does. Python's conversions are platform-independent."""

import math
import re
from typing import Final

from quorate.protocol.integers import plain_number

_LONGEST: Final = 5 * 1024
_LARGEST_WHOLE: Final = 2.0**62
_number: Final = re.compile(
    rb"[+-]?(?:([0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:e[+-]?[0-9]+)?"
    rb"|0x([0-9a-f]+(?:\.[0-9a-f]*)?|\.[0-9a-f]+)(?:p[+-]?[0-9]+)?|inf|infinity)",
    re.IGNORECASE,
).fullmatch


def parse_double(text: bytes, *, may_saturate: bool = False) -> float | None:
    """Returns a decimal or hexadecimal number, or an infinity; None if the text is none of them.

    Args:
        text: the number, without blanks.
        may_saturate: whether a number out of range gives zero or an infinity, instead of None.
    """
    whole = plain_number(text)
    if whole >= 0:  # by far the most frequent
        return float(whole)
    found = _number(text) if len(text) <= _LONGEST else None
    if found is None:
        return None
    number = _from_hexadecimal(text) if found[2] else float(text)
    if (number == 0 or math.isinf(number)) and not may_saturate:
        digits = found[1] or found[2] or b""
        if digits.strip(b"0."):
            return None
    return number


def _from_hexadecimal(text: bytes) -> float:
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return -math.inf if text.startswith(b"-") else math.inf


def format_double(number: float) -> bytes:
    """Returns the shortest text that parses back to this number.

    Redis (Grisu2) prints different digits for about one number in 1,000, but the value is the same.
    """
    if 1 <= number < _LARGEST_WHOLE and float(integer := int(number)) == number:
        return b"%d" % integer  # by far the most frequent
    if number.is_integer() and abs(number) <= _LARGEST_WHOLE:
        return f"{number:.0f}".encode()
    text = repr(number)
    has_few_decimals = "e" not in text and "." in text[-7:]
    if has_few_decimals or 0.001 <= abs(number) < 10_000 or not math.isfinite(number):
        return text.encode()
    sign = "-" if number < 0 else ""
    mantissa, _, power = text.lstrip("-").partition("e")
    whole, _, decimals = mantissa.partition(".")
    digits = (whole + decimals).lstrip("0")
    shift = int(power or "0") - len(decimals)  # the number is digits * 10**shift
    exponent = shift + len(digits) - 1
    if 0 <= shift < 8:
        return (sign + digits + "0" * shift).encode()
    if -7 < shift < 0:
        padded = digits.zfill(1 - shift)
        return f"{sign}{padded[:shift]}.{padded[shift:]}".encode()
    return f"{sign}{digits[0]}{'.' if digits[1:] else ''}{digits[1:]}e{exponent:+d}".encode()
