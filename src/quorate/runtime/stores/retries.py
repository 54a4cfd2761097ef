"""How long a store repeats a request that may succeed later, and how it reports the wait."""

import random
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

MIN_ATTEMPTS = 2
"""The second attempt gets past a connection that the server has closed meanwhile."""
_FIRST_PAUSE_S = 0.1
_MAX_PAUSE_S = 5.0
_REPORT_PERIOD_S = 15.0


class Patience(NamedTuple):
    """How long one request is repeated, counted from its first failure."""

    timeout_s: float = 0.0
    """The time for a server that has answered before."""
    first_contact_s: float = 0.0
    """The time for a server that has never answered; its address may be wrong."""
    report: Callable[[str], None] = lambda _text: None
    """Receives a line about the wait, from any thread."""


NO_PATIENCE = Patience()
"""For a node, which reports a failure at once, and repeats its whole round later."""


class WaitReporter:
    """Reports waits, but not each one: several threads wait for the same server."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._lock = threading.Lock()
        self._next_at_s = time.monotonic()

    def report(self, text: str) -> None:
        with self._lock:
            if (now_s := time.monotonic()) >= self._next_at_s:
                self._next_at_s = now_s + _REPORT_PERIOD_S
                self._report(text)


class RequestRetries:
    """Decides whether one request is repeated, and sleeps with exponential backoff until then."""

    def __init__(self, reporter: WaitReporter) -> None:
        self._failures = 0
        self._reporter = reporter
        self._first_failure_at_s = 0.0
        self._pause_s = _FIRST_PAUSE_S

    def pause(self, failure: str, *, timeout_s: float, max_attempts: int | None) -> bool:
        """Counts a failure, and sleeps until the next attempt; returns False if there is none.

        Args:
            max_attempts: the operator's limit, which replaces `timeout_s`.
        """
        self._failures += 1
        if self._failures == 1:
            self._first_failure_at_s = time.monotonic()
        if max_attempts is None:
            left_s = self._first_failure_at_s + timeout_s - time.monotonic()
            is_last = self._failures >= MIN_ATTEMPTS and left_s <= 0
            plan = f"trying again for {max(left_s, 1):.0f} s"
        else:
            is_last = self._failures >= max_attempts
            plan = f"trying again, attempt {self._failures + 1} of {max_attempts}"
        if is_last:
            return False
        if self._failures >= MIN_ATTEMPTS:
            self._reporter.report(f"{plan}: {failure}")
        time.sleep(self._pause_s * random.SystemRandom().uniform(0.5, 1))
        self._pause_s = min(2 * self._pause_s, _MAX_PAUSE_S)
        return True
