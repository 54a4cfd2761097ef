"""Estimates the memory that a request uses until it is answered, and the size of its reply.

A read's reply can be computed when there is room to send it, but a write's reply exists as soon as
the write is executed. The estimated reply therefore counts toward the memory limits from the start,
and in a pipeline of writes with long replies, later writes wait for earlier ones.

The estimate is based on the `Returns` in the command's definition.
"""

from typing import Final

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.definitions.definition import Command, Returns
from quorate.kv.reads import Query, read
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica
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

MAX_MEASURED_KEYS: Final = 10_000
"""The maximum number of keys in an estimate. Few requests with more are pending at a time."""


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
    if len(arguments) > MANY_ARGUMENTS:
        return max([max(map(len, part)) for part in in_parts(arguments, PART_ARGUMENTS)])
    longest = 0
    for argument in arguments:  # compiled, this is faster than `max` with `map`
        longest = max(longest, len(argument))
    return longest


def estimate_of_write(command: Command, arguments: list[bytes], database: int) -> Query | None:
    """Returns a query for the size of the stored data in a write's reply, if there is any."""
    if command.returns is Returns.OTHER:
        return None
    if command.returns is Returns.ELEMENT or command.returns is Returns.ENTRIES:
        keys = answered_keys(command, arguments)
        return Query(INTERNAL.commands[b"ELEMENT"], [b"ELEMENT", *keys], database) if keys else None
    if command.returns is Returns.MEMBERS:
        return estimate_of_keys([arguments[1]], database)
    key = command.returned_key(arguments)
    return None if key is None else read(b"STRLEN", key, database=database)


def estimate_of_keys(keys: list[bytes], database: int) -> Query | None:
    """Returns a query that estimates the size of the replies to commands that read these keys."""
    return Query(INTERNAL.commands[b"REPLIES"], [b"REPLIES", *keys], database) if keys else None


def answered_keys(command: Command, arguments: list[bytes]) -> list[bytes]:
    """Returns the keys from which a call may return long values or many members."""
    if command.returns is Returns.ELEMENT or command.returns is Returns.MEMBERS:
        return [arguments[1]]
    if command.is_write and command.returns is not Returns.ENTRIES:
        key = command.returned_key(arguments)
        return [] if key is None else [key]
    if command.counts_own_work and not command.may_take_long and command.returns is Returns.OTHER:
        return []
    return [key for key, _ in command.used_keys(arguments[:MAX_MEASURED_KEYS])]


def estimated_bytes(estimate: Query, replica: Replica[Query, Reply]) -> int:
    """Runs the query of an estimate. While the state is busy, the size counts as 0."""
    if replica.tasks.is_busy:
        return 0
    length = replica.query(estimate)
    return length if isinstance(length, int) else 0  # a value of another type
