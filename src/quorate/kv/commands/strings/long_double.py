"""Emulates Redis's floating-point arithmetic for `INCRBYFLOAT`, using integers.

Redis uses the x87 `long double`: 64 significant bits, rounded to nearest with ties to even. On
other CPUs, `long double` is a different type. The result is replicated state, so it must be the
same on every machine.
"""

import re

from quorate.kv.errors import RefusedError

_SIGNIFICANT_BITS = 64
_DECIMALS = 17
LONGEST_FLOAT = 600
_LARGEST = 10**600
"""Larger numbers are rejected, although Redis supports up to about 10**4932.

Python can convert this many digits regardless of `PYTHONINTMAXSTRDIGITS`.
"""

_INFINITIES = (b"inf", b"+inf", b"-inf", b"infinity", b"+infinity", b"-infinity")
_LONGEST_INFINITY = 9
NOT_FINITE = "increment would produce NaN or Infinity"

LongDouble = tuple[int, int]
"""A numerator, and a power of two as its denominator. `Fraction` is eight times slower."""

_is_decimal = re.compile(rb"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,3})?").fullmatch


def parse_float(text: bytes) -> LongDouble:
    """Parses a number, rounding it to the nearest `long double`.

    Raises:
        RefusedError: the text is not a finite decimal number.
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
    """Whether Redis parses the text as infinity, which `parse_float` rejects."""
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
    """Formats a number with up to 17 decimals and no trailing zeros."""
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
    """Divides and rounds to the nearest integer, with ties to even."""
    quotient, rest = divmod(numerator, denominator)
    return quotient + 1 if 2 * rest + quotient % 2 > denominator else quotient
