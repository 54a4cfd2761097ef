"""Measures how long the client's own process delays a connection that is being opened.

A core dials another node if a new connection takes too long. If the client is the slow side, each
further connection makes it slower still. So the driver looks at short intervals while connections
are being opened, and the core does not count these times against a node:

- The time by which the driver looks too late. The process was stopped or short of CPU time, or its
  event loop was running other work. Opening a connection takes several iterations of that loop.
- An interval in which a thread that dials has run, or has waited for a CPU. It may be loading
  certificates, for example. Only Linux tells this.

The rest of the time still counts. Even a client that is always slow leaves a silent node.
"""

import re
import threading
from pathlib import Path

INTERVAL_US = 20_000
"""How often the driver looks."""
LONGEST_INTERVAL_US = 25_000
"""An interval may take this long in a process that is not slow."""

_RUNNABLE = b"\nState:\tR"
_SWITCHES = re.compile(rb"ctxt_switches:\s*(\d+)")


class DialingThread:
    """A thread or greenlet that opens one connection."""

    def __init__(self) -> None:
        self._id: int | None = None
        self._switches: list[bytes] = []

    def start(self) -> None:
        """Notes that the thread runs. Call this in the thread itself."""
        self._id = threading.get_native_id()

    def has_worked(self) -> bool:
        """Returns whether the thread has done anything but wait since the last call."""
        if self._id is None:
            return True
        if self._id == threading.get_native_id():
            return False  # a greenlet, whose work makes the driver late instead
        try:
            status = Path(f"/proc/self/task/{self._id}/status").read_bytes()
        except OSError:  # the thread has ended, or this is not Linux
            return False
        before, self._switches = self._switches, _SWITCHES.findall(status)
        return _RUNNABLE in status or self._switches != before


class OwnDelay:
    """Measures the delay from the start of a connection until none is being opened any more."""

    def __init__(self, now: int) -> None:
        self.due_at = now + INTERVAL_US
        """When to call `measure` next."""

    def measure(self, now: int, attempts: list[object]) -> int:
        """Returns the delay since the last call. `attempts` include the `DialingThread`s."""
        passed_us = now - (self.due_at - INTERVAL_US)
        self.due_at = now + INTERVAL_US
        working = [
            each for each in attempts if isinstance(each, DialingThread) and each.has_worked()
        ]
        return passed_us if working else max(0, passed_us - LONGEST_INTERVAL_US)
