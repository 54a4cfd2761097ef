"""Removes the beginning of an archive."""

from contextlib import suppress
from itertools import islice, takewhile

from quorate.archive.archive import Archive
from quorate.archive.errors import DamageError
from quorate.archive.names import ArchivedSnapshot
from quorate.archive.snapshot_heads import snapshot_head

_REMOVED_AT_A_TIME = 1000


def remove_old(archive: Archive, *, keep_ms: int) -> ArchivedSnapshot | None:
    """Removes the objects that are not needed to restore any point in the last `keep_ms`.

    That time counts back from the newest snapshot, and has to have passed in both Unix time and
    cluster time: a clock that jumps ahead must not empty the archive. Snapshots are removed first,
    so an interruption leaves no gap between restorable points.

    Returns:
        The snapshot with which the archive begins now, if anything was removed.
    """
    snapshots = archive.snapshots()
    first = _last_old_snapshot(archive, snapshots, keep_ms)
    if first is None:
        return None
    needless = [snapshot for snapshot in snapshots if snapshot.last < first.last]
    archive.remove(needless)
    removed = len(needless)
    pieces = takewhile(lambda piece: piece.last <= first.last, archive.pieces())
    while some := list(islice(pieces, _REMOVED_AT_A_TIME)):
        archive.remove(some)
        removed += len(some)
    return first if removed else None


def _last_old_snapshot(
    archive: Archive, snapshots: list[ArchivedSnapshot], keep_ms: int
) -> ArchivedSnapshot | None:
    old = [each for each in snapshots if each.date_ms <= snapshots[-1].date_ms - keep_ms]
    if not old:
        return None
    latest_ms = snapshot_head(archive, snapshots[-1]).time_ms - keep_ms
    for snapshot in reversed(old):
        with suppress(DamageError):  # the archive cannot begin with it
            if snapshot_head(archive, snapshot).time_ms <= latest_ms:
                return snapshot
    return None
