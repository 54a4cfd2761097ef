"""Deadlines in microseconds; None if nothing is due."""


def earliest(one: int | None, other: int | None) -> int | None:
    """Returns the earlier of two deadlines."""
    # Compiled, a result that mypy has narrowed to `int` would be allocated again.
    is_earlier = other is not None and (one is None or other < one)
    return other if is_earlier else one
