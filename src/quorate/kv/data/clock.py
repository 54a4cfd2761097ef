"""The time by which keys expire."""

from typing import Final

from quorate.protocol.integers import MAX_INTEGER, fits_64_bits

NEVER: Final = 2**63
"""Later than any deadline."""


def shifted(time_ms: int, shift_ms: int) -> int:
    """Returns a time as a Unix time for clients, which accept no integer of more than 64 bits."""
    date_ms = time_ms + shift_ms
    return date_ms if fits_64_bits(date_ms) else min(date_ms, MAX_INTEGER)


class Clock:
    """The time by which keys expire, in milliseconds.

    All deadlines are kept in this time, which never goes back. Once an operator has corrected the
    cluster's Unix time, the Unix time that clients see differs from it by `shift_ms`.

    Attributes:
        index: the index of the entry being applied; 0 at level 1.
        now_ms: the time of the entry being applied.
        next_ms: no key expires before it; `NEVER` if none does.
        origin_ms: this time minus cluster time. It grows when an outage is made up for.
        shift_ms: the Unix time that clients see, minus this time.
        shifted_index: the index of the entry that has set `shift_ms`; 0 if none has.
    """

    __slots__ = ("index", "next_ms", "now_ms", "origin_ms", "shift_ms", "shifted_index")

    def __init__(self) -> None:
        self.index = 0
        self.now_ms = 0
        self.next_ms = NEVER
        self.origin_ms = 0
        self.shift_ms = 0
        self.shifted_index = 0

    def time_of(self, date_ms: int) -> int:
        """Converts a client's Unix time. The result is at least 1, because 0 means no deadline."""
        return max(1, date_ms - self.shift_ms)

    def date_of(self, time_ms: int) -> int:
        """Converts a time to a Unix time for clients."""
        return shifted(time_ms, self.shift_ms)
