"""Waits for other processes, by polling."""

import time
from typing import TypeVar

HANG_S = 120.0
"""Even on a busy machine nothing takes this long."""
_POLL_S = 0.02

T = TypeVar("T")


def eventually(ask, what, *, timeout_s=HANG_S):
    """Calls `ask` until it returns a true value, and returns that value."""
    deadline = time.perf_counter() + timeout_s
    while True:
        answer = ask()
        if answer:
            return answer
        assert time.perf_counter() < deadline, f"not within {timeout_s:g} s: {what}"
        time.sleep(_POLL_S)
