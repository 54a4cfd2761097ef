"""Powers, logarithms and trigonometry for scripts, with bit-identical results on every machine.

The C library's results differ between its versions. The functions here use fixed-point integers
with 144 fractional bits, and round once at the end. They accept any double, and return NaN or
infinity as C does (C11, Annex F). They never see the sign of a zero, which `math.lua` handles.
"""

from collections.abc import Callable
from math import copysign, frexp, inf, isfinite, isinf, isnan, isqrt, nan

_PLACES = 144
_ONE = 1 << _PLACES
_EXTRA_PLACES = 1056
"""Extra fractional bits of pi, so that even the largest double is reduced precisely."""
_TINY = 1e-9
"""Below this, the square of a number vanishes when it is added to 1."""
_MAX_EXPONENT = 800
"""For exponents of this magnitude or more, a power of e is infinite or zero."""
_MAX_EXACT_POWER = 64
"""Higher powers never lie exactly between two doubles."""


def _odd_series(value: int, sign: int, places: int = _PLACES) -> int:
    """Returns atan (sign -1) or atanh (sign 1) of a small value."""
    factor, total, divisor = sign * (value * value >> places), 0, 1
    while not -1 <= value <= 0:
        total += value // divisor
        value, divisor = value * factor >> places, divisor + 2
    return total


def _long_half_pi() -> int:
    places = _PLACES + _EXTRA_PLACES
    first, second = (_odd_series((1 << places) // part, -1, places) for part in (5, 239))
    return 8 * first - 2 * second  # Machin's formula


_LONG_HALF_PI = _long_half_pi()
_HALF_PI = _LONG_HALF_PI >> _EXTRA_PLACES
_STEPS = 128
_LOGARITHMS = [2 * _odd_series(_ONE * step // (2 * _STEPS + step), 1) for step in range(_STEPS + 1)]
"""The logarithms of numbers from 1 to 2."""
_LOG_2 = _LOGARITHMS[-1]
_LOG_10 = 3 * _LOG_2 + _LOGARITHMS[_STEPS // 4]


def _fixed(value: float, places: int = _PLACES) -> int:
    numerator, denominator = value.as_integer_ratio()
    return (numerator << places) >> (denominator.bit_length() - 1)


def _round(numerator: int, denominator: int = _ONE, shift: int = 0) -> float:
    """Returns the double nearest to a positive fraction times a power of two."""
    try:
        return (numerator << max(shift, 0)) / (denominator << max(-shift, 0))
    except OverflowError:
        return inf


def _logarithm(value: float) -> int:
    fraction, exponent = frexp(value)
    step = int(fraction * 2 * _STEPS)
    exact, near = _fixed(2 * fraction), step * _ONE // _STEPS
    rest = 2 * _odd_series(((exact - near) << _PLACES) // (exact + near), 1)
    return (exponent - 1) * _LOG_2 + _LOGARITHMS[step - _STEPS] + rest


def _exponential(value: int) -> tuple[int, int]:
    """Returns a number from 1 to 2, and the power of two to multiply it by."""
    shift, rest = divmod(value, _LOG_2)
    total = _ONE
    for divisor in range(11, 0, -1):  # the Taylor series for a 256th of the rest
        total = _ONE + (total * rest >> _PLACES + 8) // divisor
    for _ in range(8):
        total = total * total >> _PLACES
    return total, shift


def _power_of_e(value: int) -> float:
    if abs(value) >= _MAX_EXPONENT * _ONE:
        return inf if value > 0 else 0.0
    total, shift = _exponential(value)
    return _round(total, shift=shift)


def _exp(value: float) -> float:
    return max(value, 0.0) if isinf(value) else _power_of_e(_fixed(value))


def _log(value: float, unit: int = _ONE) -> float:
    if value <= 0:
        return nan if value else -inf
    return value if isinf(value) else _logarithm(value) / unit


def _pow(base: float, exponent: float) -> float:
    """Raises `base` to `exponent`, which must not be zero."""
    size = abs(base)
    if -inf < base < 0 and isfinite(exponent) and not exponent.is_integer():
        return nan
    if size == 1:
        result = 1.0
    elif size in {0, inf} or isinf(exponent):
        result = inf if (size > 1) == (exponent > 0) else 0.0
    elif exponent.is_integer() and 0 < exponent <= _MAX_EXACT_POWER:
        fraction, shift = frexp(size)
        times = int(exponent)
        result = _round(_fixed(fraction, 53) ** times, 1, (shift - 53) * times)
    else:
        result = _power_of_e(_logarithm(size) * _fixed(exponent) >> _PLACES)
    return -result if base < 0 and isfinite(exponent) and int(exponent) % 2 else result


def _hyperbola(value: float) -> tuple[int, int]:
    """Returns the hyperbolic sine and cosine of the absolute value."""
    total, shift = _exponential(_fixed(min(abs(value), _MAX_EXPONENT)))
    rising, falling = total << shift, _ONE * _ONE // total >> shift
    return (rising - falling) // 2, (rising + falling) // 2


def _circle(angle: float) -> tuple[int, int]:
    """Returns sine and cosine."""
    shifted = _fixed(angle, _PLACES + _EXTRA_PLACES) + _LONG_HALF_PI // 2
    quarters, rest = divmod(shifted, _LONG_HALF_PI)
    rest = rest - _LONG_HALF_PI // 2 >> _EXTRA_PLACES
    square, sine = rest * rest >> _PLACES, rest
    for divisor in range(28, 0, -2):
        sine = rest - (sine * square >> _PLACES) // (divisor * (divisor + 1))
    cosine = _other_side(sine)
    return ((sine, cosine), (cosine, -sine), (-sine, -cosine), (-cosine, sine))[quarters % 4]


def _other_side(side: int) -> int:
    return isqrt(_ONE * _ONE - side * side)


def _tan(angle: float) -> float:
    sine, cosine = _circle(angle)
    return sine / cosine


def _angle(height: int, width: int) -> int:
    """Returns the angle of a point with a height that is not negative."""
    if width < 0:
        return 2 * _HALF_PI - _angle(height, -width)
    if height > width:
        return _HALF_PI - _angle(width, height)
    height, width = (height << _PLACES) // width, _ONE
    for _ in range(2):  # halves the angle
        width += isqrt(height * height + width * width)
    return 4 * _odd_series((height << _PLACES) // width, -1)


def _atan2(height: float, width: float) -> float:
    """Returns the angle of a point. `height` must not be zero."""
    if isinf(height) or isinf(width):
        height, width = copysign(isinf(height), height), copysign(isinf(width), width)
    if width > 0 and abs(height / width) < _TINY * _TINY:
        return height / width
    above, below = abs(height).as_integer_ratio()
    numerator, denominator = width.as_integer_ratio()
    return copysign(_angle(above * denominator, numerator * below) / _ONE, height)


def _asin(value: float) -> float:
    height = _fixed(abs(value))
    return copysign(_angle(height, _other_side(height)) / _ONE, value)


def _acos(value: float) -> float:
    width = _fixed(value)
    return _angle(_other_side(width), width) / _ONE


_FUNCTIONS: dict[bytes, Callable[..., float]] = {
    b"exp": _exp,
    b"log": _log,
    b"log10": lambda value: _log(value, _LOG_10),
    b"pow": _pow,
    b"sin": lambda angle: nan if isinf(angle) else _circle(angle)[0] / _ONE,
    b"cos": lambda angle: nan if isinf(angle) else _circle(angle)[1] / _ONE,
    b"tan": lambda angle: nan if isinf(angle) else _tan(angle),
    b"asin": lambda value: nan if abs(value) > 1 else _asin(value),
    b"acos": lambda value: nan if abs(value) > 1 else _acos(value),
    b"atan": lambda value: _atan2(value, 1.0),
    b"atan2": _atan2,
    b"sinh": lambda value: copysign(_round(_hyperbola(value)[0]), value),
    b"cosh": lambda value: _round(_hyperbola(value)[1]),
    b"tanh": lambda value: copysign(_round(*_hyperbola(value)), value),
}
_LINEAR_NEAR_ZERO = frozenset((b"sin", b"tan", b"asin", b"atan", b"sinh", b"tanh"))


def calculate(name: bytes, *values: float) -> float:
    """Applies the function that has this name in C."""
    if any(map(isnan, values)):
        return nan
    if name in _LINEAR_NEAR_ZERO and abs(values[0]) < _TINY:
        return values[0]
    return _FUNCTIONS[name](*map(float, values))
