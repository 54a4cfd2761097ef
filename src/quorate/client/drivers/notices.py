"""Logs client events that cannot be reported to a caller, such as an ongoing outage.

The messages use the WARNING level, which Python prints even if the application has not configured
logging.
"""

import contextlib
import logging
from functools import lru_cache

from quorate.client.core.engine.nearest import NearestNode
from quorate.client.core.outages import OutageWatch

MAX_KNOWN_CLUSTERS = 1024
"""The maximum number of address lists for which a process caches shared client state."""

log = logging.getLogger("quorate.client")


@lru_cache(maxsize=MAX_KNOWN_CLUSTERS)
def outages_at(servers: tuple[str, ...]) -> OutageWatch:  # noqa: ARG001 - the key of the cache
    """Returns the `OutageWatch` shared by this process's clients that use these addresses."""
    return OutageWatch()


@lru_cache(maxsize=MAX_KNOWN_CLUSTERS)
def nearest_at(servers: tuple[str, ...]) -> NearestNode:  # noqa: ARG001 - the key of the cache
    """Returns the `NearestNode` shared by this process's clients that use these addresses."""
    return NearestNode()


def silence_notices() -> None:
    """Keeps the warnings off standard error, in a program that causes outages on purpose."""
    log.addHandler(logging.NullHandler())


def log_outages(outages: OutageWatch) -> None:
    while outages.notices:
        with contextlib.suppress(IndexError):  # another thread has taken the line
            log.warning("%s", outages.notices.popleft())
