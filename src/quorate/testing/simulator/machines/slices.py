"""Where the slices of a simulated server end, and how long they take."""

import random

_CHANCES = (0.01, 0.05, 0.3)
_DURATIONS_US = (20, 1_000, 10_000)


class DrawnSlices:
    """A `SliceTimer` that draws. Each server has a speed of its own.

    Attributes:
        duration_us: the time from one slice of a paused job to the next.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._chance = rng.choice(_CHANCES)
        self.duration_us = rng.choice(_DURATIONS_US)
        self._is_over = False
        self._ended_in_a_row = 0

    def begin(self) -> None:
        self._ended_in_a_row = self._ended_in_a_row + 1 if self._is_over else 0
        self._is_over = False

    def is_over(self) -> bool:
        # Ever less often, so that a job with thousands of pause points takes some dozen slices.
        chance = self._chance / (1 + self._ended_in_a_row) ** 2
        self._is_over = self._is_over or self._rng.random() < chance
        return self._is_over
