"""Exponential backoff with jitter."""

import random


class Backoff:
    """The pauses between attempts that fail one after the other.

    Args:
        minimum_us: the bound of the first pause; it doubles with each failure.
        maximum_us: the largest bound.
        rng: the source of the jitter, which spreads the attempts of several clients.
    """

    def __init__(self, *, minimum_us: int, maximum_us: int, rng: random.Random) -> None:
        self._minimum_us = minimum_us
        self._maximum_us = maximum_us
        self._rng = rng
        self._bound_us = minimum_us

    def next_us(self) -> int:
        """Returns the pause after another failure, drawn from the upper half of its bound."""
        bound = self._bound_us
        self._bound_us = min(2 * bound, self._maximum_us)
        return self._rng.randint((bound + 1) // 2, bound)

    def reset(self) -> None:
        """Makes the next pause short again, after a success."""
        self._bound_us = self._minimum_us
