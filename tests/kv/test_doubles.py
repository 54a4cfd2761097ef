import itertools
import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.redis_server import needs_redis

from quorate.protocol.doubles import format_double, parse_double


@pytest.mark.long
@given(st.floats(allow_nan=False))
def test_a_double_is_read_back_exactly(number):
    assert parse_double(format_double(number)).hex() == number.hex()
    assert parse_double(number.hex().encode()).hex() == number.hex()


@pytest.mark.parametrize(
    "text", ["0", "-0", "-inf", "0.000001", "1e-7", "1e+20", "12345.678901", "1.23456789012e+4"]
)
def test_the_notation_is_that_of_redis(text):
    assert format_double(float(text)) == text.encode()


def written_by(redis, text):
    redis.execute("DEL", "key")
    return redis.execute("ZINCRBY", "key", text, "member")


@needs_redis(7, 2)
def test_texts_are_read_as_in_redis(redis):
    signs = ["", "+", "-", " ", "--"]
    digits = [
        *("", ".", "0", "0.0", "1", "01", "1.", ".5", "1_0", "1,5", "1.8", "2.4", "2.5", "9" * 400),
        *("0x", "0x.", "0x0", "0X1F", "0x.8", "0x1.", "0x1.fffffffffffff8", "0x1.00000000000008"),
        *("inf", "INFINITY", "infin", "nan", "nan(1)", "\N{ARABIC-INDIC DIGIT ONE}"),
    ]
    ends = [
        *("", " ", "\n", "\0", "f", "e", "E+2", "e308", "e-324", "e" + "9" * 30, "e-" + "9" * 30),
        *("p", "P-2", "p1023", "p-1074", "p-1076", "p" + "9" * 30, "p-" + "9" * 30),
    ]
    for parts in itertools.product(signs, digits, ends):
        text = "".join(parts).encode()
        theirs = written_by(redis, text)
        expected = float(theirs) if isinstance(theirs, bytes) else None
        assert repr(parse_double(text)) == repr(expected), text


def digits_of(text):
    return text.partition(b"e")[0].replace(b".", b"").strip(b"-0")


@pytest.mark.long
@needs_redis(7, 2)
def test_doubles_are_written_as_in_redis_unless_it_misses_the_shortest_digits(redis):
    draw = random.Random(1).randrange
    numbers = [0.0, -0.0, math.inf, -math.inf, -(2.0**62), math.nextafter(2.0**62, math.inf)]
    numbers += [2.0**power for power in range(-1074, 1024)]
    for length, power in itertools.product(range(1, 18), range(-30, 30)):
        numbers.append(float(f"{draw(-(10**length), 10**length)}e{power}"))
    pairs = [(format_double(number), written_by(redis, repr(number))) for number in numbers]
    different = [(ours, theirs) for ours, theirs in pairs if ours != theirs]
    assert len(different) < len(pairs) / 100
    for ours, theirs in different:
        assert float(ours) == float(theirs)
        assert digits_of(ours) != digits_of(theirs)
        assert len(digits_of(ours)) <= len(digits_of(theirs))
