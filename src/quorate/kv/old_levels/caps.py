"""Per-command size limits up to level 6. Since level 7, all these checks pass."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.kv.data.keyspace import LARGEST_VALUE_BYTES
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Command
from quorate.kv.errors import RefusedError
from quorate.protocol.levels import Since

MAX_REPLY_BYTES: Final = 32 * 1024 * 1024
"""The maximum reply size for a write on strings or keys, and for a whole transaction."""
MAX_BIT_BYTES: Final = 4 * 1024 * 1024
_MAX_KEYS: Final = 50_000
_MAX_MATCHED_KEYS: Final = 5_000
_MAX_PATTERN_BYTES: Final = 1024
_MAX_COPIED_MEMBERS: Final = 100_000
_MAX_BITFIELD_OPERATIONS: Final = 500
_MAX_LCS_BYTES: Final = 16 * 1024
_MAX_LCS_CELLS: Final = 16 * 1024 * 1024


def max_reply_bytes(command: Command) -> int:
    """Returns the maximum reply size for a write outside a transaction or script."""
    return LARGEST_VALUE_BYTES if command.counts_own_work else MAX_REPLY_BYTES


def check_keys(context: Context) -> None:
    """Rejects `KEYS` in a large database."""
    if context.level < Since.WORK_CEILING and len(context.database) > _MAX_KEYS:
        raise _too_large_for_keys()


def check_matched_keys(context: Context, groups: list[list[bytes]]) -> None:
    """Rejects `KEYS` if too many keys need pattern matching beyond a literal prefix."""
    if context.level < Since.WORK_CEILING and sum(map(len, groups)) > _MAX_MATCHED_KEYS:
        raise _too_large_for_keys()


def _too_large_for_keys() -> RefusedError:
    return RefusedError("the database is too large for KEYS: use SCAN")


def check_scan_pattern(context: Context, pattern: bytes) -> None:
    if context.level < Since.WORK_CEILING and len(pattern) > _MAX_PATTERN_BYTES:
        raise RefusedError(f"pattern exceeds maximum allowed size ({_MAX_PATTERN_BYTES} bytes)")


def scan_count(context: Context, count: int, page_names: int) -> int:
    """Returns the effective COUNT. Up to level 6, a call scans at most one page."""
    return min(count, page_names) if context.level < Since.WORK_CEILING else count


def check_copy(context: Context, members: int) -> None:
    if context.level < Since.WORK_CEILING and members > _MAX_COPIED_MEMBERS:
        raise RefusedError(
            f"COPY takes values of up to {_MAX_COPIED_MEMBERS} members, this has more"
        )


def check_bits(context: Context, size: int) -> None:
    """Rejects a bitmap command that reads too many bytes."""
    if context.level < Since.WORK_CEILING and size > MAX_BIT_BYTES:
        raise RefusedError(f"this looks at {size} bytes, and at most {MAX_BIT_BYTES} are allowed")


def bitfield_operations[ItemT](context: Context, operations: Iterator[ItemT]) -> list[ItemT]:
    """Collects the operations. Rejects the call as soon as there are too many."""
    if context.level >= Since.WORK_CEILING:
        return [*operations]
    first = [*islice(operations, _MAX_BITFIELD_OPERATIONS + 1)]
    if len(first) > _MAX_BITFIELD_OPERATIONS:
        raise RefusedError(f"BITFIELD takes up to {_MAX_BITFIELD_OPERATIONS} operations")
    return first


def check_lcs(context: Context, one: int, other: int) -> None:
    """Rejects `LCS` if strings of these lengths are too long."""
    is_too_long = max(one, other) > _MAX_LCS_BYTES or one * other > _MAX_LCS_CELLS
    if context.level < Since.WORK_CEILING and is_too_long:
        raise RefusedError(
            f"LCS takes strings of up to {_MAX_LCS_BYTES} bytes, and the product of both "
            f"lengths must not exceed {_MAX_LCS_CELLS}"
        )
