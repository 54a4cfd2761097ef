"""The floating-point numbers of `INCRBYFLOAT`, computed with integers.

Redis computes with the `long double` of the x87: 64 significant bits, rounded to the nearest, ties
to even. Other processors have other types of that name. The result is replicated state, so it
must be the same everywhere.
"""

import re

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

LongDouble = tuple[int, int]
"""A numerator, and a power of two as its denominator. `Fraction` is eight times slower."""

_is_decimal = re.compile(rb"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,3})?").fullmatch


def parse_float(text: bytes) -> LongDouble:
    """Returns the nearest number that a `long double` can be.

    Raises:
        RefusedError: the text is no finite decimal number.
    """
    if len(text) <= LONGEST_FLOAT and _is_decimal(text):
        digits, _, exponent = text.lower().partition(b"e")
        whole, _, decimals = digits.partition(b".")
        integer, power = int(whole + decimals), int(exponent or 0) - len(decimals)
        number = _rounded(integer, 10**-power) if power < 0 else _rounded(integer * 10**power, 1)
        if _is_finite(number):
            return number
    raise RefusedError("value is not a valid float")


def is_infinity(text: bytes) -> bool:
    """Whether Redis reads a text as an infinite number, which `parse_float` refuses."""
    return len(text) <= _LONGEST_INFINITY and text.lower() in _INFINITIES


def add(one: LongDouble, other: LongDouble) -> LongDouble:
    """Returns the sum as a `long double`.

    Raises:
        RefusedError: it is too large.
    """
    total = _rounded(one[0] * other[1] + other[0] * one[1], one[1] * other[1])
    if not _is_finite(total):
        raise RefusedError(NOT_FINITE)
    return total


def format_float(number: LongDouble) -> bytes:
    """Writes a number with up to 17 decimals, and without zeros at the end."""
    numerator, denominator = number
    digits = _nearest(abs(numerator) * 10**_DECIMALS, denominator)
    whole, decimals = divmod(digits, 10**_DECIMALS)
    text = f"{whole}.{decimals:0{_DECIMALS}d}".rstrip("0").rstrip(".")
    return f"-{text}".encode() if numerator < 0 < digits else text.encode()


def _is_finite(number: LongDouble) -> bool:
    numerator, denominator = number
    return abs(numerator) // denominator < _LARGEST


def _rounded(numerator: int, denominator: int) -> LongDouble:
    """Returns the nearest number with 64 significant bits."""
    shift = _SIGNIFICANT_BITS - numerator.bit_length() + denominator.bit_length()
    if abs(numerator) << denominator.bit_length() >= denominator << numerator.bit_length():
        shift -= 1  # the quotient would have 65 bits
    if shift >= 0:
        return _nearest(numerator << shift, denominator), 1 << shift
    return _nearest(numerator, denominator << -shift) << -shift, 1


def _nearest(numerator: int, denominator: int) -> int:
    """Returns the nearest integer; of two, the even one."""
    quotient, rest = divmod(numerator, denominator)
    return quotient + 1 if 2 * rest + quotient % 2 > denominator else quotient
