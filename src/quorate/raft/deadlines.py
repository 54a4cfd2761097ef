"""Deadlines in microseconds; None if nothing is due."""


def earliest(one: int | None, other: int | None) -> int | None:
    """Returns the earlier of two deadlines."""
    if other is None:
        return one
    return other if one is None or other < one else one
