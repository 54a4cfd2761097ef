"""Logs once that a plain client may have executed a write twice.

A write that redis-py or ioredis sends again has the same bytes as a new one, on a new connection.
A node that dropped it would sooner or later drop a write that was meant. So the node only reports
the two events after which clients retry.
"""

RETRY_PERIOD_US = 30_000_000
"""Writes that arrive within this time after a restart may be sent for the second time."""

_ADVICE = (
    "A client that sends an unanswered write again, as redis-py and ioredis do by default, may "
    "execute it twice: use quorate.Redis or ONCE, or switch its retries off. This is logged once"
)


class RetryNotice:
    """Returns a line for the log after the first lost reply, or write soon after a restart.

    Attributes:
        until: before this time, `write_arrived` has to be called for a plain write.
    """

    def __init__(self) -> None:
        self.until = 0
        self._is_logged = False

    def restarted(self, now: int) -> None:
        """Records that an earlier process of this node may have left writes unanswered."""
        self.until = now + RETRY_PERIOD_US

    def write_arrived(self, address: str) -> list[str]:
        return self._log_once(f"client {address} writes without a session right after a restart")

    def reply_lost(self, address: str) -> list[str]:
        return self._log_once(f"client {address} was disconnected before the reply to a write")

    def _log_once(self, event: str) -> list[str]:
        lines = [] if self._is_logged else [f"{event}. {_ADVICE}"]
        self.until, self._is_logged = 0, True
        return lines
