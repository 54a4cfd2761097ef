"""Which entries some pieces hold, as runs without a gap."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable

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
        """Returns up to where all indices after this one are in the set; itself if none is."""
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
