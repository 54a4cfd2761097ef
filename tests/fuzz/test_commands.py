"""The target `commands` with inputs that are long enough to reach every command."""

import random

import pytest
from tests.fuzz.command_targets import commands


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 30))]
)
@pytest.mark.long
def test_any_words_are_harmless(seed):
    rng = random.Random(seed)
    for _ in range(10):
        commands(rng.randbytes(4000))
