"""Doubles as text, as Redis 7.2 reads and writes them. Python converts the same way everywhere."""

import math
import re
from typing import Final

_LONGEST: Final = 5 * 1024
_LARGEST_WHOLE: Final = 2.0**62
_decimal = re.compile(
    rb"[+-]?(?:([0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf|infinity)", re.IGNORECASE
).fullmatch


def parse_double(text: bytes) -> float | None:
    """Returns a decimal number or an infinity; None if the text is neither, or out of range."""
    found = _decimal(text) if len(text) <= _LONGEST else None
    if found is None:
        return None
    number, digits = float(text), found[1]
    if digits and (math.isinf(number) or (number == 0 and digits.strip(b"0."))):
        return None
    return number


def format_double(number: float) -> bytes:
    """Returns the shortest digits that give this number again."""
    if number.is_integer() and abs(number) <= _LARGEST_WHOLE:
        return f"{number:.0f}".encode()
    text = repr(number)
    if 0.001 <= abs(number) < 10_000 or math.isinf(number):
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
