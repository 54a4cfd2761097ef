"""Waits for other processes, by polling."""

import time

HANG_S = 120.0
"""Even on a busy machine nothing takes this long."""
_SHORTEST_PAUSE_S, _LONGEST_PAUSE_S = 0.02, 0.2
_PAUSE_PER_CPU_TIME = 50
"""Expensive questions are asked less often, to leave the CPU to the processes that answer them."""


def eventually(ask, what, *, timeout_s=HANG_S):
    """Calls `ask` until it returns a true value, and returns that value."""
    deadline = time.perf_counter() + timeout_s
    while True:
        began_s = time.thread_time()
        answer = ask()
        if answer:
            return answer
        assert time.perf_counter() < deadline, f"not within {timeout_s:g} s: {what}"
        pause_s = _PAUSE_PER_CPU_TIME * (time.thread_time() - began_s)
        time.sleep(min(max(pause_s, _SHORTEST_PAUSE_S), _LONGEST_PAUSE_S))
