"""Decides when to report that no node serves, so that a client does not keep trying in silence.

An ordinary failover is not reported: one node fails, perhaps after seconds of silence, and another
one serves. So a warning needs a call that has waited a while, and a failure at every address. Only
a call that has waited much longer is reported before all addresses were tried.
"""

from collections import deque
from collections.abc import Sequence

from quorate.client.core.causes import IS_REDIS, advice_on, describe_failures, is_default_of_redis

MIN_WAIT_US = 2_000_000
"""How long a call waits before a warning, if every address has failed."""
MAX_WAIT_US = 10_000_000
"""After this long, any failure is reported. It is twice the time that a frozen node costs."""
REMINDER_US = 60_000_000
"""The time between two warnings about one outage."""
MIN_INTERVAL_US = 10_000_000
"""The least time between the warnings about two outages."""
_MAX_NOTICES = 16


class OutageWatch:
    """The failures at one list of addresses, and the lines to log about them.

    All clients of a process that have this list share it, so a hundred waiting threads log one
    warning. They need no lock: at worst, a race repeats a line.

    Attributes:
        notices: the lines that a driver has yet to log, the oldest first.
    """

    def __init__(self) -> None:
        self.notices: deque[str] = deque(maxlen=_MAX_NOTICES)
        self._redis_addresses: set[str] = set()
        self._failures: dict[str, tuple[int, str]] = {}  # the time and text of the last one
        self._served_at = 0
        self._warned_at: int | None = None
        self._began_at: int | None = None  # of the outage, once it is reported

    def note_failure(self, address: str, failure: object, now: int) -> None:
        self._failures[address] = now, str(failure)

    def note_redis(self, address: str) -> None:
        """Adds one warning about a server that answers a Clerk's reads, but is no Quorate node."""
        if address not in self._redis_addresses:
            self._redis_addresses.add(address)
            advice = advice_on({address: IS_REDIS})
            self.notices.append(f"{address}: {IS_REDIS}, so a Clerk can only read there. {advice}")

    def check(self, addresses: Sequence[str], *, waiting_since: int, now: int) -> None:
        """Adds a warning if one is due. A client calls this after a failure, if it tries again.

        Args:
            addresses: all addresses that the client tries.
            waiting_since: when its call began, or last made progress.
            now: the time in microseconds.
        """
        interval_us = MIN_INTERVAL_US if self._began_at is None else REMINDER_US
        if self._warned_at is not None and now - self._warned_at < interval_us:
            return
        since = max(waiting_since, self._served_at)
        latest = self._failures.copy()
        failures = {
            address: latest[address][1]
            for address in sorted(addresses)
            if address in latest and latest[address][0] >= since
        }
        if not failures or now - since < self._patience_us(addresses, len(failures)):
            return
        self._warned_at = now
        began_at = self._began_at = since if self._began_at is None else self._began_at
        duration = f" for {seconds} s" if (seconds := (now - began_at) // 1_000_000) else ""
        warning = f"no Quorate node has served{duration}; still trying"
        advice = advice_on(failures)
        self.notices.append(f"{warning} ({describe_failures(failures)}){advice and '. '}{advice}")

    def note_served(self, now: int) -> None:
        """Notes that a node has answered a call, which ends an outage."""
        self._served_at = now
        if (began_at := self._began_at) is not None:
            self._began_at = None
            self._failures = {}
            seconds = (now - began_at) // 1_000_000
            self.notices.append(f"a Quorate node serves again, after {seconds} s")

    def _patience_us(self, addresses: Sequence[str], failed: int) -> int:
        if failed < len(addresses):
            return MAX_WAIT_US
        if not self._served_at and all(map(is_default_of_redis, addresses)):
            return 0  # the program has probably given no address, and waiting will not help
        return MIN_WAIT_US
