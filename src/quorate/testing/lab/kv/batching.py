"""Lets the requests of many clients of a lab server share one batch.

Each client sends its next request when it has a reply. Clients that have once split into two groups
stay so: the requests of one are submitted while the other is answered, and each group costs a
batch. A real server joins them by waiting while requests keep arriving (`server.batcher`). That
rule fails here, because the clients share the servers' thread, and nothing arrives while any server
works. So a lab server counts instead: it waits for as many requests as were unanswered at the
last batch.
"""

from quorate.server.batcher import FEW_CLIENTS


class RequestCounter:
    """Decides in which turns a server submits requests.

    Args:
        max_wait_us: how long after a batch requests may wait for others; 0 if they never wait.

    Attributes:
        until: from this time on no request waits; read-only.
    """

    def __init__(self, max_wait_us: int) -> None:
        self.until = 0
        self._max_wait_us = max_wait_us
        self._arrived = 0
        self._expected = 0

    def request_arrived(self) -> None:
        self._arrived += 1

    def should_wait(self, now: int) -> bool:
        """Whether the requests since the last batch wait for more."""
        return 0 < self._arrived < self._expected and now < self.until

    def submitted(self, unanswered: int, now: int) -> None:
        """Notes a turn that submits all requests; `unanswered` includes earlier ones."""
        if self._arrived:
            self._arrived = 0
            self._expected = unanswered if unanswered > FEW_CLIENTS else 0
            self.until = now + self._max_wait_us
