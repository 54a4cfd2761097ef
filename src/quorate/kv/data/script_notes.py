"""What scripts and long commands leave for the node that has run them. No entry depends on it."""

from collections import OrderedDict
from typing import Final

from quorate.kv.work import ENTRY_STEPS

MAX_ESTIMATES: Final = 4_096
MAX_LOG_LINES: Final = 100
MAX_LOG_LINE_BYTES: Final = 1_000
_NOTICE: Final = 2
"""Lines of lower levels are dropped, as by a Redis with default settings."""
_DECAY: Final = 8


class ScriptNotes:
    """Estimates of work, and lines for the log.

    Attributes:
        estimates: the steps that the next run may take, by `scripts.cost_key` or
            `Command.cost_key`; read-only.
        log_lines: of `redis.log`, until the node removes them.
    """

    def __init__(self) -> None:
        self.estimates: OrderedDict[int, int] = OrderedDict()
        self.log_lines: list[bytes] = []

    def add_run(self, cost_key: int, steps: int) -> None:
        """Raises an estimate at once, or lowers it a little: a slow script may have quick runs."""
        before = self.estimates.pop(cost_key, ENTRY_STEPS // _DECAY)
        self.estimates[cost_key] = max(steps, before - before // _DECAY)
        if len(self.estimates) > MAX_ESTIMATES:
            self.estimates.popitem(last=False)

    def add_log_line(self, level: int, text: bytes) -> None:
        if level >= _NOTICE and len(self.log_lines) < MAX_LOG_LINES:
            self.log_lines.append(text[:MAX_LOG_LINE_BYTES])
