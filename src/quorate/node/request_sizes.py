"""How much memory a request takes up until it is answered."""

from typing import Final

REQUEST_BYTES: Final = 430
"""Measured memory of a request until it is answered, without its arguments.

It covers the place in the order of replies, the deadline and the submission.
"""

ARGUMENT_BYTES: Final = 56
"""Measured memory of an argument, without its own bytes."""

ANSWER_BYTES = 150
"""Measured memory of a reply that waits for earlier replies, without its own bytes."""


def pending_bytes(arguments: list[bytes]) -> int:
    """Estimates how many bytes a request takes up until it is answered."""
    size = REQUEST_BYTES + ARGUMENT_BYTES * len(arguments)
    for argument in arguments:
        size += len(argument)
    return size
