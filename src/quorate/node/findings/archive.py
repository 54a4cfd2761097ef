"""Findings about the archive."""

from collections.abc import Iterator

from quorate.node.findings.definition import FindingFamily, Occurrence
from quorate.protocol.status import NodeStatus

ARCHIVE = FindingFamily()

BEGUN_ANEW = "archive-begun-anew"
GAP = "archive-gap"
STOPPED = "archive-stopped"
ACKNOWLEDGEABLE = (BEGUN_ANEW, GAP, STOPPED)
"""Findings that survive a restart and may never clear, until `quorate acknowledge` is run."""

MAX_LAG_MS = 60_000
"""The archive lag that is tolerated at the default archive period of one second."""


@ARCHIVE.finding(
    "archive-failing",
    "warning",
    cause="the node cannot list, write or remove objects, or the archive belongs to another "
    "cluster",
    action="fix the object store or its credentials before the log outgrows `--archive-hold`",
)
def _failing(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.trouble and archive.failed_work == "log":
        yield Occurrence(f"it cannot archive: {archive.trouble}")
    if archive is not None and archive.trouble and archive.failed_work == "removal":
        yield Occurrence(
            f"it cannot remove old objects from the archive: {archive.trouble}",
            action="allow the node to remove objects; it retries after the next snapshot",
        )


@ARCHIVE.finding(
    "archive-behind",
    "warning",
    cause="the archive is behind by more than a minute plus twice `--archive-period-s`",
    action="check the object store: unless a snapshot is being copied, it is too slow or hangs",
)
def _behind(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is None or (archive.trouble and archive.failed_work == "log"):
        return
    # A standby node learns of an archive write up to two periods later.
    if archive.lag_ms > MAX_LAG_MS + 2 * max(0, archive.period_ms - 1000):
        yield Occurrence(
            f"the archive {archive.location} lacks the last {archive.lag_ms // 1000} s"
        )


@ARCHIVE.finding(
    "archive-without-snapshots",
    "warning",
    cause="snapshots are not being archived, so the archive keeps growing and restores take "
    "longer and longer",
    action="configure the object store to accept large objects in `snapshots/`",
)
def _without_snapshots(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.trouble and archive.failed_work == "snapshot":
        yield Occurrence(f"it cannot archive a snapshot: {archive.trouble}")


@ARCHIVE.finding(
    BEGUN_ANEW,
    "warning",
    cause="objects have disappeared from the archive, so the node has started the archive over",
    action="mount the share, or put the objects back. If they are lost for good, check what is "
    f"left with `quorate verify`, and run `quorate acknowledge {BEGUN_ANEW}`",
)
def _begun_anew(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.lost_index:
        yield Occurrence(
            f"the archive {archive.location} has lost objects that it had at index "
            f"{archive.lost_index}, so it was started over"
        )


@ARCHIVE.finding(
    GAP,
    "warning",
    cause="some points in time cannot be restored from the archive; earlier and later ones can",
    action="if the missing files were written elsewhere, such as under a mount point, copy them "
    "into the archive. Otherwise raise `--archive-hold` or give every node `--archive`, and run "
    f"`quorate acknowledge {GAP}`",
    delay_s=10,  # another node that has the entries adds them within this time
    is_evident=True,
)
def _gap(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.gaps:
        gaps = ", ".join(f"{first} to {last}" for first, last in archive.gaps)
        yield Occurrence(
            f"the archive {archive.location} has a gap, and index {gaps} cannot be restored"
        )


@ARCHIVE.finding(
    STOPPED,
    "warning",
    cause="the node has archived before, or was restored from an archive, but now runs without "
    "`--archive`",
    action="restart the node with `--archive`. If it needs no archive, run `quorate acknowledge "
    f"{STOPPED}`",
)
def _stopped(status: NodeStatus) -> Iterator[Occurrence]:
    if status.former_archive:
        yield Occurrence(
            f"it was started without --archive, but its data was archived in "
            f"{status.former_archive} before"
        )
