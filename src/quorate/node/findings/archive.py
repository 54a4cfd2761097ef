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
    cause="the node cannot list, write or remove objects, or the archive is another cluster's",
    action="correct the store or its credentials before the log outgrows `--archive-hold`",
)
def _failing(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.trouble and archive.failed_work == "log":
        yield Occurrence(f"it cannot archive: {archive.trouble}")
    if archive is not None and archive.trouble and archive.failed_work == "removal":
        yield Occurrence(
            f"it cannot remove old objects from the archive: {archive.trouble}",
            action="allow it to remove objects; it tries again after the next snapshot",
        )


@ARCHIVE.finding(
    "archive-behind",
    "warning",
    cause="the archive lacks the writes of more than a minute plus twice `--archive-period-s`",
    action="unless a snapshot is being copied, the store is too slow or hangs: check it",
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
    cause="snapshots do not reach the archive, so it only grows, and a restore takes ever longer",
    action="let the store accept large objects in `snapshots/`",
)
def _without_snapshots(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.trouble and archive.failed_work == "snapshot":
        yield Occurrence(f"it cannot archive a snapshot: {archive.trouble}")


@ARCHIVE.finding(
    BEGUN_ANEW,
    "warning",
    cause="objects that the node saw in the archive are gone, and it writes the archive anew",
    action="mount the share, or put the objects back. If they are lost for good, check what is "
    f"left with `quorate verify`, and run `quorate acknowledge {BEGUN_ANEW}`",
)
def _begun_anew(status: NodeStatus) -> Iterator[Occurrence]:
    archive = status.archive
    if archive is not None and archive.lost_index:
        yield Occurrence(
            f"the archive {archive.location} has lost objects that it had at index "
            f"{archive.lost_index}, and is begun anew"
        )


@ARCHIVE.finding(
    GAP,
    "warning",
    cause="some moments cannot be restored from the archive; those before and after them can",
    action="if they were written elsewhere, as below a mount point, copy those files into the "
    "archive. Otherwise raise `--archive-hold` or give every node `--archive`, and run `quorate "
    f"acknowledge {GAP}`",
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
    cause="the node has archived before, or was restored from an archive, and has no `--archive`",
    action=f"restart it with `--archive`. If it needs none, run `quorate acknowledge {STOPPED}`",
)
def _stopped(status: NodeStatus) -> Iterator[Occurrence]:
    if status.former_archive:
        yield Occurrence(
            f"it was started without --archive, but its data was archived in "
            f"{status.former_archive} before"
        )
