"""Retries object store requests after temporary failures, and reports the resulting waits."""

import random
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

MIN_ATTEMPTS = 2
"""Allows one retry, in case the server has closed the connection since its last use."""
_FIRST_PAUSE_S = 0.1
_MAX_PAUSE_S = 5.0
_REPORT_PERIOD_S = 15.0


class Patience(NamedTuple):
    """How long a request is retried, counted from its first failure."""

    timeout_s: float = 0.0
    """The limit if the server has answered before."""
    first_contact_s: float = 0.0
    """The limit if the server has never answered, in which case its address may be wrong."""
    report: Callable[[str], None] = lambda _text: None
    """Called with a progress message about the wait, from any thread."""


NO_PATIENCE = Patience()
"""The policy for a node, which reports a failure immediately and retries the whole round later."""


class WaitReporter:
    """Rate-limits the messages about waits, because several threads wait for the same server."""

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
    """Decides whether to retry one request, with exponential backoff between attempts."""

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
