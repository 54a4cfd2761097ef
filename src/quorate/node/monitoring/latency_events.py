"""The history of events that took long, as `LATENCY` shows it."""

from collections import deque
from typing import Final

MAX_LATENCY_SAMPLES: Final = 160
COMMAND: Final = "command"
LOG_SYNC: Final = "log-sync"


class LatencySeries:
    """The history of one event.

    Attributes:
        samples: pairs of a Unix time in seconds and the longest duration in that second; oldest
            first.
        longest_ms: the longest duration ever seen, including dropped samples.
    """

    def __init__(self) -> None:
        self.samples: deque[tuple[int, int]] = deque(maxlen=MAX_LATENCY_SAMPLES)
        self.longest_ms = 0


class LatencyEvents:
    """The histories of all events.

    Attributes:
        threshold_ms: an event that takes at least this long is kept; none if it is 0.
        series: the history of each event, by name.
    """

    def __init__(self) -> None:
        self.threshold_ms = 0
        self.series: dict[str, LatencySeries] = {}

    def note(self, event: str, *, duration_us: int, date_us: int) -> None:
        if self.threshold_ms == 0 or duration_us < self.threshold_ms * 1000:
            return
        if event not in self.series:
            self.series[event] = LatencySeries()
        series, date_s, duration_ms = self.series[event], date_us // 1_000_000, duration_us // 1000
        if series.samples and series.samples[-1][0] == date_s:
            duration_ms = max(duration_ms, series.samples.pop()[1])
        series.samples.append((date_s, duration_ms))
        series.longest_ms = max(series.longest_ms, duration_ms)
