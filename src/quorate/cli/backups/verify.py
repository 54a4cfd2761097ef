"""`quorate verify`: reports what a backup, an archive or a data directory holds."""

from collections.abc import Iterator
from itertools import zip_longest

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import GUIDE, recover_command
from quorate.archive.archive import Archive
from quorate.cli.backups.failing_commands import find_failures, timeout_option
from quorate.cli.backups.point_in_time import PointInTimeType
from quorate.cli.backups.sources import (
    BackupSource,
    Source,
    cluster_id_of,
    describe_state,
    doubts_about_log,
    machine_of_source,
    open_program_state,
    open_source,
    replay_source,
    show_point_in_time,
    showing_progress,
)
from quorate.cli.common.terminal import format_bytes
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import LATEST, PointInTime, VerificationResult, verify_archive
from quorate.restore.replay import ArchiveReader, Replay
from quorate.runtime.clock import wall_clock_ms

_HARMLESS_DAMAGE = "a file is damaged; other files hold the same data"


@click.command()
@click.argument("source", metavar="BACKUP|ARCHIVE|DATA_DIR")
@click.option(
    "--since",
    type=PointInTimeType(),
    help="Check an archive only from this point in time onwards. Takes the same formats as "
    "`quorate restore --at`.",
)
@click.option(
    "--at",
    "point",
    type=PointInTimeType(),
    help="Check only what is needed to restore this point in time. Takes the same formats as "
    "`quorate restore --at`.",
)
@timeout_option
def verify(
    source: str, since: PointInTime | None, point: PointInTime | None, timeout_s: float
) -> None:
    """Checks a whole backup, archive or data directory, and reports what it holds.

    For an archive, the command replays the whole log and compares the state with each snapshot
    along the way. For a stopped node's data directory, it lists the commands that fail. For an
    embedded node's state, it can verify only the checksums.

    Nothing is changed, and the nodes may keep archiving. The exit status is 1 if a file is damaged,
    the archive has a gap, or a command fails.
    """
    if since is not None and point is not None:
        raise click.UsageError("give either --since or --at")
    problem = ""
    with open_source(source) as opened:
        if machine_of_source(opened):
            lines, problem = _verify_program_state(opened, point)
        elif isinstance(opened, NodeData):
            located, remarks = opened.locate(point or LATEST, clock_ms=wall_clock_ms())
            lines, problem = _verify_directory(opened, located, timeout_s)
            show_point_in_time(point, remarks)
        elif isinstance(opened, BackupSource) or point is not None:
            replay = replay_source(opened, point)
            kind = "backup" if isinstance(opened, BackupSource) else "archive"
            if isinstance(opened, ArchiveReader) and opened.damage:
                problem = "the archive has damaged files; this point in time can be restored"
            lines = [f"{kind} of cluster {cluster_id_of(opened)}: {replay.position}"]
            lines += describe_state(replay)
        else:
            show_point_in_time(since)
            with showing_progress(opened):
                result = verify_archive(opened, since=since)
            lines, problem = list(_report(opened, result)), _problem(opened, result)
    for line in lines:
        click.echo(line)
    if problem:
        raise CommandFailure(problem)
    click.echo("nothing is damaged or missing")


def _verify_program_state(source: Source, point: PointInTime | None) -> tuple[list[str], str]:
    """Returns the report on the data of an embedded node, and the problem if there is one."""
    kind, damage = (
        ("data directory", source.damage) if isinstance(source, NodeData) else ("backup", ())
    )
    with open_program_state(source, point) as state:
        lines = [f"{kind} of cluster {cluster_id_of(source)}: {state.position}", state.describe()]
    lines += [f"damage: {text}" for text in damage]
    return lines, _HARMLESS_DAMAGE if damage else ""


def _verify_directory(
    data: NodeData, point: PointInTime, timeout_s: float
) -> tuple[list[str], str]:
    """Prints the failing commands. Returns the rest of the report, and the problem if any."""

    def describe(replay: Replay) -> list[str]:
        doubts = [f"warning: {text}" for text in doubts_about_log(data, replay.index)]
        return [f"replayed up to {replay.position}", *doubts, *describe_state(replay)]

    snapshot = (
        f"a snapshot of index {data.snapshot_index}" if data.snapshot_index else "no snapshot"
    )
    click.echo(
        f"data directory of node {data.identity.node} of cluster {data.cluster_id}: {snapshot}, "
        f"and a log up to index {data.last_index}"
    )
    failing, state = find_failures(data, point, describe, timeout_s=timeout_s)
    lines = [*(state or ()), *(f"damage: {text}" for text in data.damage)]
    if not failing:
        return lines, _HARMLESS_DAMAGE if data.damage else ""
    return lines, (
        f"the replay skipped {_count(len(failing), 'failing command')}: follow {GUIDE}, and "
        f"run `{recover_command(data.location, data.identity.node, failing)}`"
    )


def _report(reader: ArchiveReader, result: VerificationResult) -> Iterator[str]:
    yield f"archive of cluster {reader.archive.cluster_id}: {_contents(reader.archive)}"
    for span, gap in zip_longest(result.spans, result.gaps):
        yield f"restorable: {span.first} to {span.last}"
        if gap is not None:
            yield f"gap: index {gap[0]} to {gap[1]} cannot be restored"
    for text in reader.damage:
        yield f"damage: {text}"
    if result.end is not None:
        yield from describe_state(result.end)


def _contents(archive: Archive) -> str:
    snapshots = archive.snapshots()
    pieces = size = 0
    for piece in archive.pieces():
        pieces, size = pieces + 1, size + piece.size
    return (
        f"{_count(len(snapshots), 'snapshot')} ({format_bytes(sum(s.size for s in snapshots))}), "
        f"{_count(pieces, 'piece')} of the log ({format_bytes(size)})"
    )


def _problem(reader: ArchiveReader, result: VerificationResult) -> str:
    if not result.spans:
        return (
            "no moment can be restored, because the archive has no intact snapshot to begin with. "
            "If the nodes have just started archiving, try again later; `quorate status` shows "
            "their progress"
        )
    counts = {"gap": len(result.gaps), "damaged file": len(reader.damage)}
    found = " and ".join(_count(number, noun) for noun, number in counts.items() if number)
    return (
        found and f"the archive has {found}; the ranges listed as restorable can still be restored"
    )


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
