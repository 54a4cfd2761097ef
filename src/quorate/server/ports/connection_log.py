"""Logs why connections were refused or aborted, without flooding the log."""

import logging

LOG_PERIOD_S = 60.0
"""A refused node or client keeps reconnecting, so each line is logged once in this period."""
MAX_LINES_PER_PERIOD = 100
"""The maximum number of distinct lines logged per period."""

log = logging.getLogger("quorate")


class ConnectionLog:
    """Logs what is wrong with connections of one kind, such as `peer`, without repetitions."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._logged: dict[tuple[str, str], float] = {}  # the oldest first

    def warn(self, address: tuple[str, int], text: str, now_s: float) -> None:
        """Logs one line, unless this text was logged for this host within the last period.

        The port does not count: it changes with each connection. `now_s` is monotonic.
        """
        logged = self._logged
        while logged and now_s - next(iter(logged.values())) >= LOG_PERIOD_S:
            del logged[next(iter(logged))]
        host, port = address
        if (host, text) not in logged and len(logged) < MAX_LINES_PER_PERIOD:
            logged[host, text] = now_s
            log.warning("%s connection %s:%s %s", self._kind, host, port, text)
