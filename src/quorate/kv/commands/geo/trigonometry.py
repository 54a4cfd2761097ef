"""Sine, cosine and arcsine with the same bits on every machine. Level 5 fixes their results.

The C library's functions differ between its versions. These use only `+ - * /` and `sqrt`, which
IEEE 754 defines exactly. This module and the modules that call it stay interpreted: a C compiler
may fuse a multiplication with an addition, which rounds differently.

Small arguments use the Taylor series. Larger ones start from the nearest angle of a table that has
twice the precision of a double, so that nearly all results are rounded correctly.
"""

from bisect import bisect_left
from math import pi, sqrt

_PI_REST = 1.2246467991473532e-16
"""The true pi minus the double `pi`."""
_SMALL = 0.125
_ROWS_PER_RADIAN = 256
_ONE = 1 << 160
"""The table is calculated with integers, in this scale."""

_Row = tuple[float, float, float]
"""A value as a double, its rounding error, and the slope there."""


def _row(value: int, slope: int) -> _Row:
    rounded = value / _ONE
    return rounded, (value - int(rounded * _ONE)) / _ONE, slope / _ONE


def _tables() -> tuple[list[_Row], list[_Row]]:
    """Returns sines and cosines from 0 to pi, by turning a point around the unit circle."""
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
_RISING_SINES = [row[0] for row in _SINES[: 3 * _ROWS_PER_RADIAN // 2]]  # beyond, too flat


def _change(value: float, slope: float, offset: float) -> float:
    """Returns how much a sine or cosine changes over the distance of at most a row."""
    square = offset * offset
    linear = slope * offset
    return linear - square * (value * (1 / 2 - square / 24) + linear * (1 / 6 - square / 120))


def _look_up(table: list[_Row], angle: float) -> float:
    number = int(angle * _ROWS_PER_RADIAN + 0.5)
    value, rest, slope = table[number]
    return value + (rest + _change(value, slope, angle - number / _ROWS_PER_RADIAN))


def sine(angle: float) -> float:
    """Takes radians from -pi to pi."""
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
    """Takes radians from -pi to pi."""
    return _look_up(_COSINES, abs(angle))


def arcsine(height: float) -> float:
    """Takes a number from 0 to 1; returns radians."""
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
