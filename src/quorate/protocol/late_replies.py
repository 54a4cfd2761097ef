"""Decides when the reply to a conditional `SET` is too late, because its key may have expired.

A time to live counts from when the leader appends the write. If an outage follows, `OK` would hand
out a lock that the next client gets too. A stored reply contains no time, so whoever retries the
write measures the wait: a node for its plain connections, and otherwise the session's client. The
wait starts with the first attempt that may have been executed.
"""

from collections.abc import Sequence
from typing import Final

from quorate.protocol.replies import ErrorReply

PROMPT_US: Final = 100_000
"""A reply within this time is never late, so that `PX 1` works on a healthy cluster."""
LATE: Final = ErrorReply(
    "UNKNOWN", "the key may have been set, and may have expired before this reply"
)

_COMPARISONS: Final = frozenset([b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"])
_UNITS_US: Final = {b"EX": 1_000_000, b"PX": 1_000}


def is_late(call: Sequence[bytes], waited_us: int, *, is_nil: bool) -> bool:
    """Whether `LATE` replaces a call's reply, which is no error and took over `PROMPT_US`."""
    if call[0].upper() != b"SET":
        return False
    options: set[bytes] = set()
    has_expired, words = False, iter(call[3:])
    for word in words:
        options.add(option := word.upper())
        if option in _UNITS_US:
            has_expired = int(next(words)) * _UNITS_US[option] <= waited_us
        elif option in _COMPARISONS:
            next(words)
    if b"NX" in options:
        return has_expired and is_nil == (b"GET" in options)
    is_conditional = b"XX" in options or not options.isdisjoint(_COMPARISONS)
    return has_expired and is_conditional and (b"GET" in options or not is_nil)
