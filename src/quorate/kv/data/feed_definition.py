"""A change feed's definition as stored in snapshots, and its limits. Both are fixed by level 7."""

from typing import Final

import msgspec

INTERNAL_PREFIX: Final = b"quorate:"
"""A key that begins with this is never evicted, and no feed reports its changes."""
STREAM_PREFIX: Final = INTERNAL_PREFIX + b"feed:"
"""The name of every feed's stream begins with this."""
CONSUMER_PREFIX: Final = INTERNAL_PREFIX + b"consumer:"
LASTING_PREFIXES: Final = (INTERNAL_PREFIX + b"lock:", CONSUMER_PREFIX)
LOCK_NAMES: Final = INTERNAL_PREFIX + b"locks"

MAX_FEEDS: Final = 4_096
MAX_FEEDS_PER_KEY: Final = 8
"""Bounds the work and memory needed to record one change, since recording cannot be rejected."""
MAX_PREFIX_BYTES: Final = 256
MAX_STREAM_NAME_BYTES: Final = 512
MAX_FEED_VALUE_BYTES: Final = 16 * 1024
"""For a string longer than this, the feed entry contains the size instead of the value."""


def is_lasting(key: bytes) -> bool:
    """Whether a key belongs to a lock or a consumer, so that flushes keep it since level 11."""
    return key.startswith(LASTING_PREFIXES) or key == LOCK_NAMES


class Feed(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A change feed's definition. The last id of its stream holds its epoch and counter."""

    stream: bytes
    """The key of its stream, in database 0."""
    prefix: bytes
    """The feed reports changes to keys with this prefix, in all databases."""
    max_length: int
    """How many entries its stream keeps."""
