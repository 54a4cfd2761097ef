"""Finds which entries an archive holds and which it lacks, from the names of its objects alone."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import NamedTuple

from quorate.archive.archive import Archive
from quorate.archive.names import Piece


class Runs:
    """A set of indices that mostly follow each other."""

    def __init__(self) -> None:
        # Run i has the indices above `_afters[i]` up to `_lasts[i]`. No two runs touch.
        self._afters: list[int] = []
        self._lasts: list[int] = []

    def add(self, first: int, last: int) -> None:
        """Adds the indices from `first` to `last`."""
        begin, end = bisect_left(self._lasts, first - 1), bisect_right(self._afters, last)
        self._afters[begin:end] = [min([first - 1, *self._afters[begin:end]])]
        self._lasts[begin:end] = [max([last, *self._lasts[begin:end]])]

    def reach(self, index: int) -> int:
        """Returns the end of the unbroken run after `index`; `index` itself if there is none."""
        position = bisect_right(self._afters, index) - 1
        return index if position < 0 else max(index, self._lasts[position])

    @property
    def last(self) -> int:
        """The greatest index; 0 if there is none."""
        return self._lasts[-1] if self._lasts else 0


def runs_of(pieces: Iterable[Piece]) -> Runs:
    runs = Runs()
    for piece in pieces:
        runs.add(piece.first, piece.last)
    return runs


class Gap(NamedTuple):
    """A range of indices that cannot be restored, between indices that can."""

    first: int
    last: int


def find_gaps(archive: Archive, *, after: int, until: int) -> list[Gap]:
    """Returns the gaps between a restorable index and a later snapshot.

    If old objects were removed, the range before the first snapshot does not count as a gap.
    """
    snapshots = [snapshot.last for snapshot in archive.snapshots() if snapshot.last <= until]
    runs = runs_of(archive.pieces_between(after + 1, until))
    gaps, reach = [], runs.reach(after)
    for index in snapshots:
        if index > reach + 1:
            gaps.append(Gap(reach + 1, index - 1))
        reach = runs.reach(max(reach, index))
    if gaps and gaps[0].last + 1 == snapshots[0] and not archive.has_first_entry():
        del gaps[0]
    return gaps
