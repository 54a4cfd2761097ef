"""Random numbers that are equal on all nodes, also with different releases of Python.

The `random` module promises a stable sequence only for `random()`, so the algorithms are here.
They must never change: logs are replayed with them.
"""

import hashlib
from collections.abc import MutableSequence, Sequence
from typing import Any, TypeVar
from uuid import UUID

ItemT = TypeVar("ItemT")


class ClusterRandom:
    """Has the methods of `random.Random` that commands need most.

    The numbers follow from the index and the date of the log entry, so they are not secret. Make a
    secret in the caller, and pass it as an argument.
    """

    def __init__(self, index: int, date_ms: int) -> None:
        self._seed = b"%d %d " % (index, date_ms)
        self._draws = 0

    def randbytes(self, n: int) -> bytes:
        """Returns `n` random bytes."""
        self._draws += 1
        return hashlib.shake_128(self._seed + b"%d" % self._draws).digest(n)

    def random(self) -> float:
        """Returns a number from 0 up to, but not including, 1."""
        return (int.from_bytes(self.randbytes(7)) >> 3) / 2**53

    def uniform(self, a: float, b: float) -> float:
        """Returns a number between `a` and `b`."""
        return a + (b - a) * self.random()

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Returns an item of `range(start, stop, step)`."""
        numbers = range(0, start, step) if stop is None else range(start, stop, step)
        if not numbers:
            raise ValueError(f"{numbers} is empty")
        count = (numbers[-1] - numbers[0]) // step + 1  # `len` fails from 2**63 on
        # With 128 bits more than needed, the bias of the remainder cannot be observed.
        return numbers[int.from_bytes(self.randbytes(count.bit_length() // 8 + 17)) % count]

    def randint(self, a: int, b: int) -> int:
        """Returns a whole number from `a` to `b`, both included."""
        return self.randrange(a, b + 1)

    def choice(self, items: Sequence[ItemT]) -> ItemT:
        """Returns one of the items."""
        if not _ordered(items):
            raise IndexError("cannot choose from an empty sequence")
        return items[self.randrange(len(items))]

    def shuffle(self, items: MutableSequence[Any]) -> None:
        """Puts the items into a random order."""
        for last in range(len(_ordered(items)) - 1, 0, -1):
            other = self.randrange(last + 1)
            items[last], items[other] = items[other], items[last]

    def sample(self, items: Sequence[ItemT], k: int) -> list[ItemT]:
        """Returns `k` items from different positions, in a random order."""
        count = len(_ordered(items))
        if not 0 <= k <= count:
            raise ValueError(f"cannot take {k} of {count} items")
        moved: dict[int, int] = {}  # a shuffle of the positions that stores only those that moved
        chosen = []
        for first in range(k):
            other = self.randrange(first, count)
            chosen.append(items[moved.get(other, other)])
            moved[other] = moved.get(first, first)
        return chosen

    def uuid(self) -> UUID:
        """Returns a UUID of version 4."""
        return UUID(bytes=self.randbytes(16), version=4)


def _ordered(items: Sequence[ItemT] | object) -> Sequence[Any]:
    if not isinstance(items, Sequence):
        raise TypeError(f"a {type(items).__name__} is not a sequence: pass sorted(items)")
    return items
