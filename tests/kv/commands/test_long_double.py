"""The numbers of `INCRBYFLOAT`, beside a twin that computes with fractions."""

from fractions import Fraction

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.kv.commands.strings.long_double import add, format_float, parse_float

pytestmark = pytest.mark.long

texts = st.builds(
    "{}.{}e{}".format, st.integers(-(2**66), 2**66), st.integers(0, 10**22), st.integers(-40, 40)
)


def rounded(number):
    scale = Fraction(2) ** (66 - number.numerator.bit_length() + number.denominator.bit_length())
    while abs(number) * scale >= 2**64:
        scale /= 2
    return round(number * scale) / scale


@given(texts, texts)
@example(str(2**64), "1")  # ties, in both directions
@example(str(2**64), "3")
@example(str(-(2**64)), "-3")
@example("0.000003814697265625", "-0")  # a tie in the 18th decimal
@example("-.5E-999", "+5.")
def test_sums_are_rounded_to_64_bits_and_then_to_17_decimals(one, other):
    expected = rounded(rounded(Fraction(one)) + rounded(Fraction(other)))
    total = add(parse_float(one.encode()), parse_float(other.encode()))
    assert Fraction(*total) == expected
    assert Fraction(format_float(total).decode()) == round(expected, 17)
