"""Defragments memory by copying long-lived objects close together, which frees the gaps.

CPython stores small objects of one size in a 16 KiB *pool*, and groups 64 pools into an *arena*. It
returns an arena to the operating system only when the whole arena is free. A new object goes into a
partly used pool or, if there is none, into a free pool of the fullest arena. Defragmentation
therefore takes two rounds:

1. Every object is copied, and the originals are freed soon afterwards. The copies fill some pools
   and the other pools become free, but the full pools may be spread over all arenas.
2. Objects in sparsely used address regions are copied again. The originals are kept until the round
   ends, so no copy can reuse an original's address, and the copies fill whole arenas.

Larger objects need only the first round. The C library allocates them, and can release single
pages.

Each owner of long-lived objects provides a generator, `move(mover)`. Each iteration replaces a few
objects with equal copies, preserving their order. The data may change freely between iterations.
Addresses determine only which objects are copied, so with any allocator, defragmentation affects
nothing but the size of the process.
"""

from array import array
from collections import deque
from collections.abc import Iterator
from typing import Final

LONGEST_MOVED_BYTES: Final = 16 * 1024
"""Longer strings are not moved, because they share few of their pages with other objects."""
_LONGEST_POOLED_BYTES: Final = 479
_STRING_HEAD_BYTES: Final = 40
_FLOAT_BYTES: Final = 32

_REGION_SHIFT: Final = 19
"""A region is half an arena. Arenas are unaligned, so a larger region would rarely fit in one."""
_REGION_MASK: Final = 2**17 - 1
"""Regions that are 64 GiB apart count as one."""
_FULL_REGION_BYTES: Final = (1 << _REGION_SHIFT) * 3 // 4

_BATCH_BYTES: Final = 1024 * 1024
"""The first round frees in batches of this size, as glibc reuses the last freed blocks first."""
_KEPT_BYTES: Final = 256
"""The size that each kept object adds to the current batch."""


class Mover:
    """Copies objects for one defragmentation run, and tracks where the copies are placed."""

    def __init__(self) -> None:
        self._is_second_round = False
        # The bytes of copies in each region. A dict's integers would be small objects themselves,
        # scattered over the pools.
        self._region_bytes = array("Q", [0]) * (_REGION_MASK + 1)
        self._originals: deque[object] = deque()  # a list of millions would pause to grow
        self._batch_bytes = 0

    def string(self, string: bytes) -> bytes:
        """Returns an equal string. The caller passes the original's container to `keep`."""
        length = len(string)
        if self._is_second_round:
            if length > _LONGEST_POOLED_BYTES or self.stays(string):
                return string
        elif length > LONGEST_MOVED_BYTES:
            return string
        if length <= 1:  # CPython shares these
            return string
        copy = b"".join((string, b""))
        self.count(copy, _STRING_HEAD_BYTES + length)
        return copy

    def score(self, score: float) -> float:
        """Like `string`, but for a float."""
        if self.stays(score):
            return score
        copy = score * 1.0
        self.count(copy, _FLOAT_BYTES)
        return copy

    def integer(self, number: int) -> int:
        """Returns a copy, and keeps the original."""
        self.keep(number)
        return number + 0

    def stays(self, small: object) -> bool:
        """Whether a small object lies in a nearly full region, and so needs no copy."""
        return (
            self._is_second_round
            and self._region_bytes[id(small) >> _REGION_SHIFT & _REGION_MASK] >= _FULL_REGION_BYTES
        )

    def count(self, copy: object, size: int) -> None:
        """Adds a copy of `size` bytes to the totals of its region and of the current batch."""
        self._region_bytes[id(copy) >> _REGION_SHIFT & _REGION_MASK] += size
        self._batch_bytes += size

    def keep(self, original: object) -> None:
        """Keeps a replaced object and its contents alive, so that no copy reuses their memory."""
        self._originals.append(original)
        self._batch_bytes += _KEPT_BYTES
        if self._batch_bytes >= _BATCH_BYTES and not self._is_second_round:
            self._originals.clear()
            self._batch_bytes = 0

    def move_copy(self, steps: Iterator[None]) -> None:
        """Runs a shallow copy's `move` to completion. The kept original holds the old objects.

        If the copy's own containers were kept too, they would leave gaps among the new objects.
        """
        kept = len(self._originals)
        for _ in steps:
            while len(self._originals) > kept:
                self._originals.pop()

    def end_round(self) -> Iterator[None]:
        """Frees the originals, one per iteration."""
        while self._originals:
            self._originals.popleft()  # a collection first, so its parts hold the last references
            yield
        self._is_second_round = True
