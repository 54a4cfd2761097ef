import hashlib
import math
import struct

import pytest

from quorate.kv.commands.geo.trigonometry import arcsine, cosine, sine

HEIGHTS = [n / 10_000 for n in range(10_001)] + [1 / 3**n for n in range(600)]
ANGLES = [sign * math.pi * height for height in HEIGHTS for sign in (1, -1)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("ours", "twin", "arguments"),
    [(sine, math.sin, ANGLES), (cosine, math.cos, ANGLES), (arcsine, math.asin, HEIGHTS)],
)
def test_results_are_within_one_bit_of_the_c_library(ours, twin, arguments):
    floor = 1e-18 if ours is cosine else 0  # near its zero, which no position reaches
    for argument in arguments:
        assert abs(ours(argument) - twin(argument)) <= math.ulp(twin(argument)) + floor


def test_results_never_change():
    """They decide what an entry of the log stores."""
    assert (sine(1), cosine(1), arcsine(1)) == (0.8414709848078965, 0.5403023058681398, math.pi / 2)
    results = [*map(sine, ANGLES), *map(cosine, ANGLES), *map(arcsine, HEIGHTS)]
    digest = hashlib.sha256(struct.pack(f">{len(results)}d", *results)).hexdigest()
    assert digest == "2b3749b885d9a42b8a0481358c2f6117fa8281c533c93555dd22b1e92871e4cf"
