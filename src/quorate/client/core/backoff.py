"""Exponential backoff with jitter."""

import random


class Backoff:
    """Computes the delays between consecutive failed attempts.

    Args:
        minimum_us: the upper bound of the first delay. The bound doubles with each failure.
        maximum_us: the largest bound.
        rng: the source of the jitter, which spreads out the attempts of different clients.
    """

    def __init__(self, *, minimum_us: int, maximum_us: int, rng: random.Random) -> None:
        self._minimum_us = minimum_us
        self._maximum_us = maximum_us
        self._rng = rng
        self._bound_us = minimum_us

    def next_us(self) -> int:
        """Returns the next delay: a random time between half the bound and the full bound."""
        bound = self._bound_us
        self._bound_us = min(2 * bound, self._maximum_us)
        return self._rng.randint((bound + 1) // 2, bound)

    def reset(self) -> None:
        """Returns to the shortest delay, after a success."""
        self._bound_us = self._minimum_us
