"""The floating-point numbers of `INCRBYFLOAT`, computed with integers.

Redis computes with the `long double` of the x87: 64 significant bits, rounded to the nearest, ties
to even. Other processors have other types of that name. The result is replicated state, so it
must be the same everywhere.
"""

import re
from fractions import Fraction

from quorate.kv.errors import RefusedError

_SIGNIFICANT_BITS = 64
_DECIMALS = 17
LONGEST_FLOAT = 600
_LARGEST = 10**600
"""Greater numbers are refused; Redis goes on to about 10**4932. Python can convert this many digits
whatever `PYTHONINTMAXSTRDIGITS` says."""

_INFINITIES = (b"inf", b"+inf", b"-inf", b"infinity", b"+infinity", b"-infinity")
_LONGEST_INFINITY = 9
NOT_FINITE = "increment would produce NaN or Infinity"

_is_decimal = re.compile(rb"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,3})?").fullmatch


def parse_float(text: bytes) -> Fraction:
    """Returns the nearest number that a `long double` can be.

    Raises:
        RefusedError: the text is no finite decimal number.
    """
    if len(text) <= LONGEST_FLOAT and _is_decimal(text):
        number = _rounded(Fraction(text.decode()))
        if abs(number) < _LARGEST:
            return number
    raise RefusedError("value is not a valid float")


def is_infinity(text: bytes) -> bool:
    """Whether Redis reads a text as an infinite number, which `parse_float` refuses."""
    return len(text) <= _LONGEST_INFINITY and text.lower() in _INFINITIES


def add(one: Fraction, other: Fraction) -> Fraction:
    """Returns the sum as a `long double`.

    Raises:
        RefusedError: it is too large.
    """
    total = _rounded(one + other)
    if abs(total) >= _LARGEST:
        raise RefusedError(NOT_FINITE)
    return total


def format_float(number: Fraction) -> bytes:
    """Writes a number with up to 17 decimals, and without zeros at the end."""
    digits = round(abs(number) * 10**_DECIMALS)
    whole, decimals = divmod(digits, 10**_DECIMALS)
    text = f"{whole}.{decimals:0{_DECIMALS}d}".rstrip("0").rstrip(".")
    return f"-{text}".encode() if number < 0 < digits else text.encode()


def _rounded(number: Fraction) -> Fraction:
    """Returns the nearest number with 64 significant bits."""
    if not number:
        return number
    numerator, denominator = abs(number.numerator), number.denominator
    shift = _SIGNIFICANT_BITS - numerator.bit_length() + denominator.bit_length()
    scale = Fraction(2) ** shift
    if abs(number) * scale >= 2**_SIGNIFICANT_BITS:
        scale /= 2
    return Fraction(round(number * scale)) / scale
