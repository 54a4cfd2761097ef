"""The definition of a feed, as snapshots hold it, and its limits. Level 7 fixes them."""

from typing import Final

import msgspec

INTERNAL_PREFIX: Final = b"quorate:"
"""A key that begins with this is never evicted, and no feed reports its changes."""
STREAM_PREFIX: Final = INTERNAL_PREFIX + b"feed:"
"""The name of every feed's stream begins with this."""

MAX_FEEDS: Final = 4_096
MAX_FEEDS_PER_KEY: Final = 8
"""Bounds the work and memory of one change, which cannot be refused."""
MAX_PREFIX_BYTES: Final = 256
MAX_STREAM_NAME_BYTES: Final = 512
MAX_FEED_VALUE_BYTES: Final = 16 * 1024
"""An entry has the size of a longer string instead of its value."""


class Feed(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A feed. Its epoch and its counter are the last id of its stream."""

    stream: bytes
    """The key of its stream, in database 0."""
    prefix: bytes
    """It reports the keys that begin with this, in all databases."""
    max_length: int
    """How many entries its stream keeps."""
