"""Counts what a node receives and sends, and derives the recent rates.

There is no timer. The totals are sampled when traffic arrives, before it is counted, so an idle
node does nothing here.
"""

from collections import deque
from typing import Final, NamedTuple

SAMPLE_PERIOD_US: Final = 100_000
RATE_WINDOW_US: Final = 1_600_000
"""A rate is the mean over about this time, as in Redis."""


class Rates(NamedTuple):
    """Amounts per second."""

    commands: float
    input_bytes: float
    output_bytes: float


class Traffic:
    """The traffic with all clients, or with all other nodes, without the overhead of TLS.

    Attributes:
        commands: the commands that clients have sent, refused ones too.
        input_bytes: the bytes received.
        output_bytes: the bytes passed on for sending.
        reads: the number of chunks received.
        writes: the number of chunks sent.
    """

    def __init__(self) -> None:
        self.commands = 0
        self.input_bytes = 0
        self.output_bytes = 0
        self.reads = 0
        self.writes = 0
        self._sample_due_at = 0
        self._samples: deque[tuple[int, int, int, int]] = deque(
            maxlen=RATE_WINDOW_US // SAMPLE_PERIOD_US + 1
        )

    def reset(self) -> None:
        """Sets all counters and rates to 0."""
        self.commands = self.input_bytes = self.output_bytes = self.reads = self.writes = 0
        self._sample_due_at = 0
        self._samples.clear()

    def add_input(self, size: int, commands: int, now: int) -> None:
        """Counts a received chunk, and the commands that it completes."""
        if now >= self._sample_due_at:
            self._sample(now)
        self.commands += commands
        self.input_bytes += size
        self.reads += 1

    def add_output(self, size: int, now: int) -> None:
        """Counts a chunk that is sent."""
        if now >= self._sample_due_at:
            self._sample(now)
        self.output_bytes += size
        self.writes += 1

    def _sample(self, now: int) -> None:
        self._samples.append((now, self.commands, self.input_bytes, self.output_bytes))
        self._sample_due_at = now + SAMPLE_PERIOD_US

    def rates(self, now: int) -> Rates:
        """Returns the mean rates since the oldest sample in the window."""
        for sampled_at, commands, input_bytes, output_bytes in self._samples:
            if now - sampled_at <= RATE_WINDOW_US:
                # A younger sample means that there was no traffic before it.
                seconds = max(now - sampled_at, RATE_WINDOW_US - SAMPLE_PERIOD_US) / 1e6
                return Rates(
                    (self.commands - commands) / seconds,
                    (self.input_bytes - input_bytes) / seconds,
                    (self.output_bytes - output_bytes) / seconds,
                )
        return Rates(0.0, 0.0, 0.0)
