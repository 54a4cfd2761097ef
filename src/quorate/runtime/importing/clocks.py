"""Compares the clocks of the source and the cluster, by which their keys expire."""

from quorate.runtime.importing.reports import Console
from quorate.runtime.importing.source import Source
from quorate.runtime.importing.target import Target

MAX_CLOCK_DIFFERENCE_MS = 1000


def warn_if_clocks_differ(source: Source, target: Target, console: Console) -> None:
    before_ms, source_ms = target.time_ms(), source.position().time_ms
    ahead_ms = max(source_ms - target.time_ms(), 0) + min(source_ms - before_ms, 0)
    if abs(ahead_ms) > MAX_CLOCK_DIFFERENCE_MS:
        when = "later" if ahead_ms > 0 else "earlier"
        console.warn(
            f"the clocks of the source and the cluster differ by {abs(ahead_ms) / 1000:.1f} s. "
            f"Deadlines are dates, so keys expire that much {when}"
        )
