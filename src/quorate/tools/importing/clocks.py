"""Compares the cluster's date and clocks with other clocks, because deadlines are Unix times."""

from collections.abc import Callable, Iterable
from functools import partial

from quorate.node.findings.date import TOLERANCE_MS, describe_difference
from quorate.runtime.clock import wall_clock_ms
from quorate.tools.importing.deadlines import HOLD_MS
from quorate.tools.importing.reports import Console, ImportFailedError
from quorate.tools.importing.source import Source
from quorate.tools.importing.target import Target

MAX_CLOCK_DIFFERENCE_MS = 1000
MAX_DATE_ERROR_MS = HOLD_MS // 2
"""Well within the time for which an import keeps keys from expiring."""


def _ahead_of_nodes_ms(target: Target, read_clock: Callable[[], int | None]) -> int:
    """Returns by how much a clock is certainly ahead of the nodes; negative if it is behind."""
    before_ms, clock_ms = target.time_ms(), read_clock()
    if clock_ms is None:
        return 0
    return max(clock_ms - target.time_ms(), 0) + min(clock_ms - before_ms, 0)


def check_date(target: Target, console: Console) -> None:
    """Refuses a cluster with a date far from its nodes' clocks, and warns of a smaller gap."""
    ahead_ms = _ahead_of_nodes_ms(target, target.date_ms)
    text = (
        f"the cluster's date is {describe_difference(ahead_ms)} the clocks of its nodes, so "
        f"imported keys expire that much too {'early' if ahead_ms > 0 else 'late'}: run `quorate "
        "date`, which says how to correct it"
    )
    if abs(ahead_ms) > MAX_DATE_ERROR_MS:
        raise ImportFailedError(text)
    if abs(ahead_ms) > TOLERANCE_MS:
        console.warn(text)


def warn_if_own_clock_differs(target: Target, console: Console) -> None:
    """Compares the nodes with this machine's clock, for files, which have no clock."""
    if abs(ahead_ms := -_ahead_of_nodes_ms(target, wall_clock_ms)) > TOLERANCE_MS:
        console.warn(
            f"the clocks of the nodes are {describe_difference(ahead_ms)} this machine's clock. If "
            f"they are wrong, keys expire that much too {'early' if ahead_ms > 0 else 'late'}"
        )


def warn_if_clocks_differ(sources: Iterable[Source], target: Target, console: Console) -> None:
    """Warns of the source's server with the clock that differs most from those of the nodes."""
    clocks = [partial(_time_ms_of, source) for source in sources]
    ahead_ms = max((_ahead_of_nodes_ms(target, clock) for clock in clocks), key=abs)
    if abs(ahead_ms) > MAX_CLOCK_DIFFERENCE_MS:
        when = "later" if ahead_ms > 0 else "earlier"
        console.warn(
            f"the clocks of the source and the cluster differ by {abs(ahead_ms) / 1000:.1f} s. "
            f"Deadlines are dates, so keys expire that much {when}"
        )


def _time_ms_of(source: Source) -> int:
    return source.position().time_ms
