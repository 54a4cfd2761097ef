"""Sine, cosine and arcsine with bit-identical results on every machine.

The results are part of feature level 5 and must not change. The C library's functions differ
between versions, so this module uses only `+ - * /` and `sqrt`, which IEEE 754 defines exactly.
Neither it nor its callers may be compiled: a C compiler may fuse a multiplication with an addition,
which rounds differently.

Small arguments use the Taylor series. Larger arguments start from the nearest angle in a table with
twice the precision of a double, so that nearly all results are correctly rounded.
"""

from bisect import bisect_left
from math import pi, sqrt

_PI_REST = 1.2246467991473532e-16
"""The true pi minus the double `pi`."""
_SMALL = 0.125
_ROWS_PER_RADIAN = 256
_ONE = 1 << 160
"""The number 1 in the fixed-point arithmetic that computes the table."""

_Row = tuple[float, float, float]
"""A value as a double, its rounding error, and the slope there."""


def _row(value: int, slope: int) -> _Row:
    rounded = value / _ONE
    return rounded, (value - int(rounded * _ONE)) / _ONE, slope / _ONE


def _tables() -> tuple[list[_Row], list[_Row]]:
    """Returns sine and cosine tables from 0 to pi, by rotating a point around the unit circle."""
    terms = [_ONE]
    while terms[-1]:
        terms.append(terms[-1] // (len(terms) * _ROWS_PER_RADIAN))
    turn_x, turn_y = sum(terms[::4]) - sum(terms[2::4]), sum(terms[1::4]) - sum(terms[3::4])
    sines, cosines, x, y = [], [], _ONE, 0
    for _ in range(int(pi * _ROWS_PER_RADIAN) + 2):
        sines.append(_row(y, x))
        cosines.append(_row(x, -y))
        x, y = (x * turn_x - y * turn_y) // _ONE, (x * turn_y + y * turn_x) // _ONE
    return sines, cosines


_SINES, _COSINES = _tables()
# Beyond 1.5 radians, the sine is too flat to invert.
_RISING_SINES = [row[0] for row in _SINES[: 3 * _ROWS_PER_RADIAN // 2]]


def _change(value: float, slope: float, offset: float) -> float:
    """Returns the change in a sine or cosine over an offset of at most one table row."""
    square = offset * offset
    linear = slope * offset
    return linear - square * (value * (1 / 2 - square / 24) + linear * (1 / 6 - square / 120))


def _look_up(table: list[_Row], angle: float) -> float:
    number = int(angle * _ROWS_PER_RADIAN + 0.5)
    value, rest, slope = table[number]
    return value + (rest + _change(value, slope, angle - number / _ROWS_PER_RADIAN))


def sine(angle: float) -> float:
    """Returns the sine of an angle from -pi to pi radians."""
    size, rest = abs(angle), 0.0
    if size > pi - _SMALL:
        size, rest = pi - size, _PI_REST
    if size < _SMALL:
        square = size * size
        series = 1 / 5040 - square * (1 / 362880 - square / 39916800)
        series = size * (1 / 6 - square * (1 / 120 - square * series))
        result = size + (rest - square * (series + rest / 2))
    else:
        result = _look_up(_SINES, size)
    return -result if angle < 0.0 else result


def cosine(angle: float) -> float:
    """Returns the cosine of an angle from -pi to pi radians."""
    return _look_up(_COSINES, abs(angle))


def arcsine(height: float) -> float:
    """Returns the arcsine, in radians, of a number from 0 to 1."""
    if height < _SMALL:
        square = height * height
        series = 231 / 13312 + square * (143 / 10240 + square * (6435 / 557056))
        series = 5 / 112 + square * (35 / 1152 + square * (63 / 2816 + square * series))
        return height + height * square * (1 / 6 + square * (3 / 40 + square * series))
    if height > _RISING_SINES[-1]:
        return pi / 2 - (2 * arcsine(sqrt((1 - height) / 2)) - _PI_REST / 2)
    number = bisect_left(_RISING_SINES, height)
    value, rest, slope = _SINES[number]
    wanted = height - value - rest
    offset = wanted / slope
    for _ in range(3):  # Newton's method
        offset += (wanted - _change(value, slope, offset)) / (slope - value * offset)
    return number / _ROWS_PER_RADIAN + offset
