"""The target `commands` with inputs that are long enough to reach every command."""

import random

import pytest
from tests.fuzz.command_targets import commands
from tests.support.soak import new_seeds

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", [0, *new_seeds(29)])
def test_any_words_are_harmless(seed):
    rng = random.Random(seed)
    for _ in range(10):
        commands(rng.randbytes(4000))
