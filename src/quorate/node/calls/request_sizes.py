"""How much memory a request takes up until it is answered."""

from typing import Final

from quorate.slices import in_parts
from quorate.wire.resp_limits import ARGUMENT_BYTES

REQUEST_BYTES: Final = 430
"""Measured memory of a request until it is answered, without its arguments.

It covers the reply slot, the deadline and the submission.
"""

ANSWER_BYTES: Final = 170
"""Measured memory of a reply that waits for earlier replies, without its own bytes."""

MANY_ARGUMENTS: Final = 4_096
"""A request with more arguments is checked over several turns; see `long_requests`."""
PART_ARGUMENTS: Final = 65_536
"""Built-in functions go through this many arguments in a few milliseconds."""


def pending_bytes(arguments: list[bytes]) -> int:
    """Estimates how many bytes a request takes up until it is answered."""
    size = REQUEST_BYTES + ARGUMENT_BYTES * len(arguments)
    if len(arguments) > MANY_ARGUMENTS:
        for part in in_parts(arguments, PART_ARGUMENTS):
            size += sum(map(len, part))
        return size
    for argument in arguments:
        size += len(argument)
    return size


def longest_argument(arguments: list[bytes]) -> int:
    """Returns the length of the longest argument; 0 if there is none."""
    if len(arguments) <= PART_ARGUMENTS:
        return max(map(len, arguments), default=0)
    return max([max(map(len, part)) for part in in_parts(arguments, PART_ARGUMENTS)])
