"""Finds the gaps of an archive by the names of its objects, without reading them."""

from typing import NamedTuple

from quorate.archive.archive import Archive
from quorate.archive.runs import runs_of


class Gap(NamedTuple):
    """The moments from `first` to `last` cannot be restored; some before and after them can."""

    first: int
    last: int


def find_gaps(archive: Archive, *, after: int, until: int) -> list[Gap]:
    """Returns the gaps between a moment that was restorable and a snapshot.

    Where old objects were removed, the time before the first snapshot is no gap.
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
