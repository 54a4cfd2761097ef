"""Removes the beginning of an archive."""

from itertools import islice, takewhile

from quorate.archive.archive import Archive
from quorate.archive.names import ArchivedSnapshot

_REMOVED_AT_A_TIME = 1000


def remove_old(archive: Archive, *, keep_ms: int) -> ArchivedSnapshot | None:
    """Removes the objects that no moment of the last `keep_ms` needs.

    That time counts back from the date of the newest snapshot, which from level 2 on is the
    cluster's, not one node's. Snapshots go first: then an interruption leaves no gap between two
    moments that can be restored.

    Returns:
        The snapshot with which the archive begins now, if anything was removed.
    """
    snapshots = archive.snapshots()
    old = list(takewhile(lambda each: each.date_ms <= snapshots[-1].date_ms - keep_ms, snapshots))
    if not old:
        return None
    first = old[-1]
    needless = [snapshot for snapshot in old if snapshot.last < first.last]
    archive.remove(needless)
    removed = len(needless)
    pieces = takewhile(lambda piece: piece.last <= first.last, archive.pieces())
    while some := list(islice(pieces, _REMOVED_AT_A_TIME)):
        archive.remove(some)
        removed += len(some)
    return first if removed else None
