"""Combines optional deadlines. A deadline is a time in microseconds, or None if nothing is due."""


def earliest(one: int | None, other: int | None) -> int | None:
    """Returns the earlier of two deadlines."""
    # Avoid narrowing the result to `int`, because compiled code would then allocate it again.
    is_earlier = other is not None and (one is None or other < one)
    return other if is_earlier else one
