"""How work is counted: in steps, which follow from data and arguments alone, never from a clock.

A step is about 0.1 microseconds of the compiled core. From level 7 on all work is counted, and one
ceiling, which belongs to the cluster, holds for a command, a script or a transaction. Levels 5 and
6 count only some work, against `FIXED_MAX_STEPS`.
"""

from typing import Final

from quorate.kv.errors import TooMuchWorkError
from quorate.protocol.levels import Since

STEPS_PER_MS: Final = 10_000
DEFAULT_MAX_WORK_MS: Final = 120_000
"""It is there to end an endless script. Any other that it undid would be undone at each retry."""
SHORT_WORK_MS: Final = 2_000
"""Level 7's default, and later the bound on work that has no reason to be long.

It is below the 5 s after which redis-py sends a command again.
"""
LEAST_MAX_WORK_MS: Final = 10
GREATEST_MAX_WORK_MS: Final = 600_000
LEVEL_7_GREATEST_MAX_WORK_MS: Final = 60_000
COPIED_PER_STEP: Final = 128
"""Bytes that are copied into new memory, filled or compared."""
COMMAND_STEPS: Final = 15
ARGUMENT_STEPS: Final = 2
"""Every command pays these two prices, and for copying its arguments and its reply."""

ENTRY_STEPS: Final = 250_000
"""After this much work, the other commands of an entry are postponed. Level 5 fixes it."""
FIXED_MAX_STEPS: Final = 2_000_000

TOO_MUCH_WORK: Final = "work exceeds maximum allowed"
"""Appears in every error that the ceiling has caused."""


def too_much_work(level: int, max_work_ms: int) -> TooMuchWorkError:
    """Returns the error for a command that would pass the ceiling."""
    if level < Since.WORK_CEILING:
        return TooMuchWorkError(
            "too many members for one command or transaction: take them in parts, by ranges "
            "or with HSCAN, SSCAN or ZSCAN"
        )
    return TooMuchWorkError(
        f"{TOO_MUCH_WORK} (max-work-ms {max_work_ms}): do less at a time, or raise the limit with "
        "CONFIG SET max-work-ms"
    )
