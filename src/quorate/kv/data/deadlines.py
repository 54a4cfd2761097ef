"""Keys in the order of their deadlines, and then of their bytes: the order in which they are freed.

The order consists of *positions*: deadline and key as one string. That takes less memory than a
tuple, and the garbage collector ignores it. A *rank* is the number of a position, from 0.
"""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.clock import NEVER
from quorate.kv.data.types.sorted_order import SortedEntries
from quorate.moving import Mover

_TIME_BYTES: Final = 8
_SAMPLES: Final = 16


def _position(deadline_ms: int, key: bytes) -> bytes:
    return deadline_ms.to_bytes(_TIME_BYTES, "big") + key


def _deadline_of(position: bytes) -> int:
    return int.from_bytes(position[:_TIME_BYTES])


def key_of(position: bytes) -> bytes:
    """Returns the key of a position."""
    return position[_TIME_BYTES:]


class Deadlines:
    """One deadline for each of some keys."""

    def __init__(self) -> None:
        self._positions = SortedEntries([])

    def __len__(self) -> int:
        return len(self._positions)

    def add(self, deadline_ms: int, key: bytes) -> None:
        """Adds a key that has no deadline here."""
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
        """Returns the mean of a few evenly spaced deadlines, from an existing rank on."""
        ranks = range(start, len(self), -((start - len(self)) // _SAMPLES))
        return sum([_deadline_of(self.at(rank)) for rank in ranks]) // len(ranks)

    def at(self, rank: int) -> bytes:
        """Returns the position with an existing rank."""
        return self._positions.at(rank)

    def after(self, position: bytes, count: int) -> list[bytes]:
        """Returns up to `count` positions behind one that need not exist. It may pause."""
        start = self._positions.rank(position + b"\0")
        return self._positions.between(start, start + count)

    def take_first(self, count: int) -> list[bytes]:
        """Removes this many existing positions from the beginning, and returns them."""
        taken = [self.at(rank) for rank in range(count)]
        self._positions.remove_range(0, count)
        return taken

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.moving`."""
        return self._positions.move(mover)

    def free(self, count: int) -> None:
        """Removes up to `count` positions from the end."""
        self._positions.remove_range(max(0, len(self) - count), len(self))
