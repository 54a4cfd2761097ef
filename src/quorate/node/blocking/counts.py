"""Counts waiters for `INFO` and the metrics."""

from collections.abc import Iterable

from quorate.node.connections.waiter import Waiter
from quorate.node.monitoring.sources import BlockedCounts


def count_blocked(waiters: Iterable[Waiter]) -> BlockedCounts:
    """Counts the waiters that are past their read index."""
    blocked = [each for each in waiters if each.connection.is_blocked and not each.is_new]
    keys = {(each.database, probe[1]) for each in blocked for probe in each.demand.sources}
    watched = {
        (each.database, probe[1])
        for each in blocked
        if each.demand.ends_on_error
        for probe in each.demand.sources
    }
    timed = sum(each.deadline is not None for each in blocked)
    return BlockedCounts(len(blocked), timed, len(keys), len(watched))
