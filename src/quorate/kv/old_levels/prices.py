"""Command costs that apply only up to level 6. Since level 7, these functions charge nothing."""

from typing import Final

from quorate.kv.definitions.context import Context
from quorate.kv.glob import glob_steps, retried_part
from quorate.protocol.levels import Since

_SCANNED_KEY_STEPS: Final = 8
_COMPARED_PER_STEP: Final = 4
_BIT_BYTES_PER_STEP: Final = 32


def _is_in_old_script(context: Context) -> bool:
    return context.is_scripted and context.level < Since.WORK_CEILING


def spend_on_bits(context: Context, size: int) -> None:
    if _is_in_old_script(context):
        context.spend_always(size // _BIT_BYTES_PER_STEP)


def spend_on_bitop(context: Context, size: int, *, padded: int) -> None:
    """Charges for the operands, then again for all but one of them, padded to the longest."""
    spend_on_bits(context, size)
    spend_on_bits(context, padded)


def spend_on_matched_keys(context: Context, pattern: bytes, groups: list[list[bytes]]) -> None:
    if _is_in_old_script(context):
        context.spend_always(glob_steps(pattern, [key for group in groups for key in group]))


def spend_on_scanned_keys(
    context: Context, page_names: int, pattern: bytes | None, keys: list[bytes]
) -> None:
    if _is_in_old_script(context):
        context.spend_always(_SCANNED_KEY_STEPS * min(page_names, len(context.database)))
        context.spend_always(0 if pattern is None else glob_steps(pattern, keys))


def scanned_byte_weight(context: Context, pattern: bytes) -> int:
    """Returns how often each byte of a member counts towards the size of a page."""
    return max(1, len(retried_part(pattern))) if context.level < Since.WORK_CEILING else 1


def spend_on_scanned_members(context: Context, pattern: bytes, members: list[bytes]) -> None:
    if _is_in_old_script(context):
        context.spend_always(glob_steps(pattern, members))
    elif context.level < Since.WORK_CEILING:
        retried = len(retried_part(pattern))
        compared = len(pattern) * len(members) + retried * sum(map(len, members))
        context.spend_always(compared // _COMPARED_PER_STEP)


def lcs_work(one: int, other: int) -> int:
    """Returns the cost of `LCS` for the transaction and script cost tables.

    The unit is one byte read by another command.
    """
    return 256 * (one + other) + one * other // 8
