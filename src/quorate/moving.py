"""Moves long-lived objects together by copying them, so that the memory between them becomes free.

CPython keeps small objects of one size in a *pool* of 16 KiB, and 64 pools in an *arena*, which it
returns to the system only when all of it is free. A new object goes into a pool that is partly
used; without one, into a free pool of the fullest arena. So *defragmentation* has two rounds:

1. Everything is copied, and the originals are freed soon. The copies fill some of the pools, and
   the others become free. But the full pools may lie in all arenas.
2. What lies in a thinly used region of the addresses is copied again, and the originals are kept
   to the end of the round. So no copy can take an original's place, and the copies fill arenas.

Larger objects belong to the C library, which can return single pages. The first round suffices.

The owners of objects have a generator `move(mover)`. Each step replaces a few objects with equal
ones, in the same order, and anything may change between two steps. Addresses decide only what is
copied. So nothing but the process's size depends on any of this, whatever the allocator is.
"""

from array import array
from collections.abc import Iterator
from typing import Final

LONGEST_MOVED_BYTES: Final = 16 * 1024
"""A longer string has most of its pages to itself."""
_LONGEST_POOLED_BYTES: Final = 479
_STRING_HEAD_BYTES: Final = 40
_FLOAT_BYTES: Final = 32

_REGION_SHIFT: Final = 19
"""Half an arena. Arenas begin anywhere, so a longer region would rarely lie within one."""
_REGION_MASK: Final = 2**17 - 1
"""Regions that are 64 GiB apart count as one."""
_FULL_REGION_BYTES: Final = (1 << _REGION_SHIFT) * 3 // 4

_BATCH_BYTES: Final = 1024 * 1024
"""The first round frees this much together, because glibc reuses the last freed blocks first."""
_KEPT_BYTES: Final = 256
"""What a kept object counts towards a batch."""


class Mover:
    """Makes the copies of one defragmentation."""

    def __init__(self) -> None:
        self._is_second_round = False
        # Of copies. In a dict, the numbers would be small objects in all pools themselves.
        self._region_bytes = array("Q", [0]) * (_REGION_MASK + 1)
        self._originals: list[object] = []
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
        """Does for a float what `string` does."""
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
        """Notes the place of a copy, which takes this many bytes."""
        self._region_bytes[id(copy) >> _REGION_SHIFT & _REGION_MASK] += size
        self._batch_bytes += size

    def keep(self, original: object) -> None:
        """Keeps a replaced object, and all that it holds, so that no copy takes their place."""
        self._originals.append(original)
        self._batch_bytes += _KEPT_BYTES
        if self._batch_bytes >= _BATCH_BYTES and not self._is_second_round:
            self._originals.clear()
            self._batch_bytes = 0

    def move_copy(self, steps: Iterator[None]) -> None:
        """Takes all steps of a shallow copy, whose original is kept and holds the old objects.

        If the copy's own containers were kept too, they would leave gaps among the new objects.
        """
        kept = len(self._originals)
        for _ in steps:
            del self._originals[kept:]

    def end_round(self) -> Iterator[None]:
        """Frees the originals in steps."""
        self._originals.reverse()  # a collection first, so that its parts hold the last references
        while self._originals:
            self._originals.pop()
            yield
        self._is_second_round = True
