"""Deterministic work accounting, which lets every node stop a long command at the same point.

Work is counted in *steps*, computed only from the data and the arguments, never from a clock. One
step is about 0.1 microseconds in the compiled core. Since level 7 all work is counted, and a
cluster-wide *ceiling* (`max-work-ms`) limits each command, script or transaction. Levels 5 and 6
count only some work, against `FIXED_MAX_STEPS`.
"""

from typing import Final

from quorate.kv.errors import TooMuchWorkError
from quorate.protocol.levels import Since

STEPS_PER_MS: Final = 10_000
DEFAULT_MAX_WORK_MS: Final = 120_000
"""The default ceiling, meant to stop only endless scripts.

Any other script that reached it would be rolled back again on every retry.
"""
SHORT_WORK_MS: Final = 2_000
"""Level 7's default ceiling. Later levels use it for work that should never take long.

It is below the 5 s after which redis-py retries a command.
"""
LEAST_MAX_WORK_MS: Final = 10
GREATEST_MAX_WORK_MS: Final = 600_000
LEVEL_7_GREATEST_MAX_WORK_MS: Final = 60_000
COPIED_PER_STEP: Final = 128
"""The number of bytes copied into new memory, filled or compared in one step."""
COMMAND_STEPS: Final = 15
ARGUMENT_STEPS: Final = 2
"""Every command is charged these two costs, plus the cost of copying its arguments and reply."""

ENTRY_STEPS: Final = 250_000
"""After this much work, an entry's remaining commands are postponed. Fixed by level 5."""
FIXED_MAX_STEPS: Final = 2_000_000

TOO_MUCH_WORK: Final = "work exceeds maximum allowed"
"""Appears in every error that the ceiling has caused."""


def too_much_work(level: int, max_work_ms: int) -> TooMuchWorkError:
    """Returns the error for a command that would exceed the work ceiling."""
    if level < Since.WORK_CEILING:
        return TooMuchWorkError(
            "too many members for one command or transaction: take them in parts, by ranges "
            "or with HSCAN, SSCAN or ZSCAN"
        )
    return TooMuchWorkError(
        f"{TOO_MUCH_WORK} (max-work-ms {max_work_ms}): do less at a time, or raise the limit with "
        "CONFIG SET max-work-ms"
    )
