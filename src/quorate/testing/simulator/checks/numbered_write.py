"""The record of a write that carries a unique number: a push, a message or an entry of a stream."""

from collections.abc import Iterable

import msgspec

NEVER = 2**63
"""The end of a call that has no reply."""


class NumberedWrite(msgspec.Struct, eq=False):
    """One write. Without a reply it may take effect at any later time, or never.

    Attributes:
        number: rises with `begun`.
        begun: when it was sent.
        ended: when it was first known to have taken effect.
        is_refused: whether it is known to have no effect.
    """

    number: int
    begun: int
    ended: int = NEVER
    is_refused: bool = False


def find_overtaken(
    writes: Iterable[NumberedWrite],
) -> tuple[NumberedWrite, NumberedWrite] | None:
    """Returns a write that had ended before one ahead of it began, and that one; None if none."""
    latest = None
    for write in writes:
        if latest is not None and write.ended <= latest.begun:
            return write, latest
        if latest is None or write.begun > latest.begun:
            latest = write
    return None
