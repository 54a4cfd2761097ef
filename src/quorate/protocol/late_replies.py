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
_CONDITIONS: Final = _COMPARISONS | {b"NX", b"XX", b"FNX", b"FXX"}
_UNITS_MS: Final = {b"EX": 1000, b"PX": 1, b"EXAT": 1000, b"PXAT": 1}


def is_late(call: Sequence[bytes], waited_us: int, *, date_ms: int = 0, is_nil: bool) -> bool:
    """Whether `LATE` replaces a call's reply, which is no error and took over `PROMPT_US`.

    `date_ms` is the Unix time, and `is_nil` is also true of the reply 0.
    """
    if (name := call[0].upper()) not in {b"SET", b"HSETEX", b"MSETEX"}:
        return False
    at = 3 if name == b"SET" else 2 if name == b"HSETEX" else 2 + 2 * int(call[1])
    options: set[bytes] = set()
    has_expired = False
    while at < len(call):
        options.add(option := call[at].upper())
        if option in _UNITS_MS:
            reached_ms = date_ms if option.endswith(b"AT") else waited_us // 1000
            has_expired = int(call[at + 1]) * _UNITS_MS[option] <= reached_ms
        elif option == b"FIELDS":
            at += 1 + 2 * int(call[at + 1])
        at += 2 if option in _UNITS_MS or option in _COMPARISONS else 1
    # With `GET`, the reply is the old value, which shows the outcome only for `NX`.
    may_have_set = (is_nil or b"NX" not in options) if b"GET" in options else not is_nil
    return has_expired and may_have_set and not options.isdisjoint(_CONDITIONS)
