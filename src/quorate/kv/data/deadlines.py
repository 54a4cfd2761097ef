"""The expiry clock, and an index of keys sorted by deadline.

Expired keys are freed in order of deadline, then of key bytes. Each item in the index is a
*position*: the deadline and the key concatenated into one string. A string takes less memory than a
tuple, and the garbage collector ignores it. A *rank* is a position's zero-based index.
"""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.types.sorted_order import SortedEntries
from quorate.moving import Mover
from quorate.protocol.integers import MAX_INTEGER, fits_64_bits

NEVER: Final = 2**63
"""Later than any deadline."""

_TIME_BYTES: Final = 8
_SAMPLES: Final = 16


class Clock:
    """The clock that decides when keys expire, in milliseconds.

    All deadlines are stored on this clock, which never goes backwards. Once an operator has
    corrected the cluster's Unix time, the time that clients see differs from this clock by
    `shift_ms`.
    """

    def __init__(self) -> None:
        self.index = 0
        """The index of the entry being applied; 0 at level 1."""
        self.now_ms = 0
        """The time of the entry being applied."""
        self.next_ms = NEVER
        """A lower bound on the next expiry; `NEVER` if no key expires."""
        self.origin_ms = 0
        """This clock minus cluster time. Grows when the clock catches up after an outage."""
        self.shift_ms = 0
        """The Unix time that clients see, minus this clock."""
        self.shifted_index = 0
        """The index of the entry that has set `shift_ms`; 0 if none has."""

    def time_of(self, date_ms: int) -> int:
        """Converts a client's Unix time. The result is at least 1, because 0 means no deadline."""
        return max(1, date_ms - self.shift_ms)

    def date_of(self, time_ms: int) -> int:
        """Converts a time to a Unix time for clients."""
        return shifted(time_ms, self.shift_ms)


class Deadlines:
    """A set of keys with one deadline each, sorted by deadline."""

    def __init__(self) -> None:
        self._positions = SortedEntries([])

    def __len__(self) -> int:
        return len(self._positions)

    def add(self, deadline_ms: int, key: bytes) -> None:
        """Adds a key, which must not be in the index yet."""
        self._positions.add(_position(deadline_ms, key))

    def remove(self, deadline_ms: int, key: bytes) -> None:
        """Removes a key that has this deadline."""
        self._positions.remove(_position(deadline_ms, key))

    @property
    def first_ms(self) -> int:
        """The earliest deadline; `NEVER` if there is none."""
        return _deadline_of(self.at(0)) if len(self) else NEVER

    def count_due(self, now_ms: int) -> int:
        """Returns how many deadlines are at or before this time."""
        return self._positions.rank(_position(now_ms + 1, b"")) if len(self) else 0

    def mean_ms(self, start: int) -> int:
        """Returns the mean of a few evenly spaced deadlines, starting at an existing rank."""
        ranks = range(start, len(self), -((start - len(self)) // _SAMPLES))
        return sum([_deadline_of(self.at(rank)) for rank in ranks]) // len(ranks)

    def at(self, rank: int) -> bytes:
        """Returns the position at `rank`, which must exist."""
        return self._positions.at(rank)

    def after(self, position: bytes, count: int) -> list[bytes]:
        """Returns up to `count` positions after `position`, which need not exist. May pause."""
        start = self._positions.rank(position + b"\0")
        return self._positions.between(start, start + count)

    def take_first(self, count: int) -> list[bytes]:
        """Removes and returns the first `count` positions, which must exist."""
        taken = [self.at(rank) for rank in range(count)]
        self._positions.remove_range(0, count)
        return taken

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.moving`."""
        return self._positions.move(mover)

    def free(self, count: int) -> None:
        """Removes up to `count` positions from the end."""
        self._positions.remove_range(max(0, len(self) - count), len(self))


def shifted(time_ms: int, shift_ms: int) -> int:
    """Converts a time to Unix time, capped at 64 bits because clients reject larger integers."""
    date_ms = time_ms + shift_ms
    return date_ms if fits_64_bits(date_ms) else min(date_ms, MAX_INTEGER)


def key_of(position: bytes) -> bytes:
    return position[_TIME_BYTES:]


def _position(deadline_ms: int, key: bytes) -> bytes:
    return deadline_ms.to_bytes(_TIME_BYTES, "big") + key


def _deadline_of(position: bytes) -> int:
    return int.from_bytes(position[:_TIME_BYTES])
