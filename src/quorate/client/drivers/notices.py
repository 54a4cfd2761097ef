"""Warnings about events that cannot be reported to a caller.

They have the level WARNING, which Python prints also in a program that has not configured logging.
"""

import contextlib
import logging
from functools import lru_cache

from quorate.client.core.outages import OutageWatch

MAX_KNOWN_CLUSTERS = 1024
"""For how many lists of addresses a process keeps the state that its clients share."""

log = logging.getLogger("quorate.client")


@lru_cache(maxsize=MAX_KNOWN_CLUSTERS)
def outages_at(servers: tuple[str, ...]) -> OutageWatch:  # noqa: ARG001 - the key of the cache
    """Returns the watch that all clients of this process with these addresses share."""
    return OutageWatch()


def silence_notices() -> None:
    """Keeps the warnings off standard error, in a program that causes outages on purpose."""
    log.addHandler(logging.NullHandler())


def log_outages(outages: OutageWatch) -> None:
    while outages.notices:
        with contextlib.suppress(IndexError):  # another thread has taken the line
            log.warning("%s", outages.notices.popleft())
