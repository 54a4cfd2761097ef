"""A sorted list of distinct strings, stored in short chunks. Sorted sets use it.

Filling it, copying it and removing ranges take linear time and include pause points.
"""

from collections.abc import Iterator
from itertools import chain, pairwise
from typing import Final

from mypy_extensions import i64

from quorate.defragmentation import Mover
from quorate.slices import in_parts, pause_point

_CHUNK_ENTRIES: Final = 512
LONGEST_CHUNK: Final = 2 * _CHUNK_ENTRIES
_SHORTEST_CHUNK: Final = _CHUNK_ENTRIES // 4
"""The minimum chunk length, unless there is only one chunk."""


def count_less(ascending: list[bytes], string: bytes, start: int = 0) -> int:
    """Returns what `bisect_left` does. Compiled, this takes fewer instructions than calling it."""
    low: i64 = start
    high: i64 = len(ascending)
    while low < high:
        middle = (low + high) >> 1
        if ascending[middle] < string:
            low = middle + 1
        else:
            high = middle
    return low


class Chunks:
    """A sequence of strings in chunks, with access by *rank*: an index from 0.

    Subclasses decide where a string belongs.
    """

    def __init__(self) -> None:
        self._chunks: list[list[bytes]] = []
        self._sums: list[int] = []  # a Fenwick tree of the chunk lengths; empty until needed
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def _summed(self) -> list[int]:
        if not self._sums:
            self._sums = sums = [0, *map(len, self._chunks)]
            for node in range(1, len(sums)):
                parent = node + (node & -node)
                if parent < len(sums):
                    sums[parent] += sums[node]
        return self._sums

    def _locate(self, rank: int) -> tuple[int, int]:
        """Returns the number of the chunk with an existing rank, and the offset in it."""
        chunks = self._chunks
        if rank < len(chunks[0]):
            return 0, rank
        before_last = self._length - len(chunks[-1])
        if rank >= before_last:
            return len(chunks) - 1, rank - before_last
        sums, number = self._summed(), 0
        width = 1 << len(chunks).bit_length()
        while width := width >> 1:
            if number + width < len(sums) and sums[number + width] <= rank:
                number += width
                rank -= sums[number]
        return number, rank

    def _count_before(self, number: int) -> int:
        """Returns how many strings the chunks before this one have."""
        count = 0
        while number:
            count += self._summed()[number]
            number &= number - 1
        return count

    def _note_change(self, number: int, added: int) -> None:
        """Counts the strings that a chunk has gained, and keeps its length within the bounds."""
        self._length += added
        length = len(self._chunks[number])
        if length > LONGEST_CHUNK:
            self._regroup(number, number + 1, [0, length // 2, length])
        elif length < _SHORTEST_CHUNK and len(self._chunks) > 1:
            number = max(0, number - 1)
            length = len(self._chunks[number]) + len(self._chunks[number + 1])
            self._regroup(number, number + 2, [0, length])
            self._note_change(number, 0)
        elif not length:
            self._regroup(0, 1, [])
        else:
            self._note_last(number)
            sums, node = self._sums, number + 1
            while node < len(sums):
                sums[node] += added
                node += node & -node

    def _note_last(self, number: int) -> None:
        """Updates the index of chunks, because this chunk's last string may have changed."""
        raise NotImplementedError

    def _regroup(self, first: int, stop: int, bounds: list[int]) -> None:
        """Joins a range of chunks, and cuts the result at these offsets."""
        joined = [*chain.from_iterable(self._chunks[first:stop])]
        self._chunks[first:stop] = [joined[start:end] for start, end in pairwise(bounds)]
        self._sums = []


class SortedEntries(Chunks):
    """Distinct entries in order. The initial list must be sorted."""

    def __init__(self, entries: list[bytes]) -> None:
        super().__init__()
        self._lasts: list[bytes] = []  # the last entry of each chunk
        self._length = len(entries)
        if len(entries) > _CHUNK_ENTRIES:
            for part in in_parts(entries, _CHUNK_ENTRIES):
                self._chunks.append([*part])
                self._lasts.append(part[-1])
            self._note_change(len(self._chunks) - 1, 0)
        elif entries:
            self._chunks.append(entries.copy())
            self._lasts.append(entries[-1])

    def copy(self) -> SortedEntries:
        copy = SortedEntries([])
        for chunk in self._chunks:
            pause_point()
            copy._chunks.append(chunk.copy())
        copy._lasts, copy._length = self._lasts.copy(), self._length
        return copy

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.defragmentation`."""
        number = len(self._chunks)
        while (number := min(number, len(self._chunks)) - 1) >= 0:
            mover.keep(self._chunks[number])
            self._chunks[number] = [*map(mover.string, self._chunks[number])]
            self._lasts[number] = self._chunks[number][-1]
            yield
        self._sums, self._length = [], mover.integer(self._length)

    def rank(self, entry: bytes) -> int:
        """Returns how many entries are less than this one, which need not exist."""
        number = count_less(self._lasts, entry)
        if number == len(self._lasts):
            return self._length
        return self._count_before(number) + count_less(self._chunks[number], entry)

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the entries from one rank up to another, exclusive, as far as they exist."""
        count = min(stop, self._length) - start
        if count <= 0:
            return []
        number, offset = self._locate(start)
        found = self._chunks[number][offset : offset + count]
        while len(found) < count:
            pause_point()
            number += 1
            found += self._chunks[number][: count - len(found)]
        return found

    # ------------------------------------------------------------------ changes

    def add(self, entry: bytes) -> None:
        """Adds an entry that does not exist."""
        number = count_less(self._lasts, entry)
        if number < len(self._lasts):
            chunk = self._chunks[number]
            chunk.insert(count_less(chunk, entry), entry)
        elif number:
            number -= 1
            self._chunks[number].append(entry)
        else:
            self._chunks.append([entry])
            self._lasts.append(entry)
        self._note_change(number, 1)

    def remove(self, entry: bytes) -> None:
        """Removes an existing entry."""
        number = count_less(self._lasts, entry)
        chunk = self._chunks[number]
        chunk.pop(count_less(chunk, entry))
        self._note_change(number, -1)

    def remove_range(self, start: int, stop: int) -> None:
        """Removes the existing entries from one rank up to another, exclusive."""
        if start == stop:
            return
        first, offset = self._locate(start)
        last, end = self._locate(stop - 1)
        chunks = self._chunks
        if first == last:
            del chunks[first][offset : end + 1]
        else:
            for number in range(first + 1, last):
                pause_point()
                chunks[number].clear()
            del chunks[first][offset:]
            del chunks[last][: end + 1]
            self._regroup(first, last + 1, [0, offset + len(chunks[last])])
        self._note_change(first, start - stop)

    def _note_last(self, number: int) -> None:
        self._lasts[number] = self._chunks[number][-1]

    def _regroup(self, first: int, stop: int, bounds: list[int]) -> None:
        super()._regroup(first, stop, bounds)
        chunks = self._chunks[first : first + len(bounds[1:])]
        self._lasts[first:stop] = [chunk[-1] if chunk else b"" for chunk in chunks]
