"""`quorate verify`: reads a backup or an archive through, and says what it holds."""

from collections.abc import Iterator
from itertools import zip_longest

import click

from quorate.archive.archive import Archive
from quorate.archive.moments import Moment
from quorate.archive.reader import ArchiveReader
from quorate.archive.verification import Findings, verify_archive
from quorate.cli.errors import CommandFailure
from quorate.cli.formatting import format_bytes
from quorate.cli.sources import (
    BackupSource,
    MomentType,
    describe_state,
    open_source,
    replay_source,
    showing_progress,
)


@click.command()
@click.argument("source", metavar="BACKUP|ARCHIVE")
@click.option(
    "--since",
    type=MomentType(),
    help="Of an archive, read only what this moment and later ones need; written as for "
    "`quorate restore --at`.",
)
def verify(source: str, since: Moment | None) -> None:
    """Reads a backup or an archive through, and says what it holds.

    It executes the whole log of an archive, and compares the state with each snapshot on the way.
    The exit status is 1 if a file is damaged, or if the archive has a gap. Nothing is changed, and
    the nodes may go on archiving.
    """
    problem = ""
    with open_source(source) as opened:
        if isinstance(opened, BackupSource):
            replay = replay_source(opened, None)
            lines = [f"backup of cluster {opened.cluster_id}: {replay.position}"]
            lines += describe_state(replay)
        else:
            with showing_progress(opened):
                findings = verify_archive(opened, since=since)
            lines, problem = list(_report(opened, findings)), _problem(opened, findings)
    click.echo("\n".join(lines))
    if problem:
        raise CommandFailure(problem)
    click.echo("nothing is damaged or missing")


def _report(reader: ArchiveReader, findings: Findings) -> Iterator[str]:
    yield f"archive of cluster {reader.archive.cluster_id}: {_contents(reader.archive)}"
    for span, gap in zip_longest(findings.spans, findings.gaps):
        yield f"restorable: {span.first} to {span.last}"
        if gap is not None:
            yield f"gap: index {gap[0]} to {gap[1]} cannot be restored"
    for text in reader.damage:
        yield f"damage: {text}"
    if findings.end is not None:
        yield from describe_state(findings.end)


def _contents(archive: Archive) -> str:
    snapshots = archive.snapshots()
    pieces = size = 0
    for piece in archive.pieces():
        pieces, size = pieces + 1, size + piece.size
    return (
        f"{_count(len(snapshots), 'snapshot')} ({format_bytes(sum(s.size for s in snapshots))}), "
        f"{_count(pieces, 'piece')} of the log ({format_bytes(size)})"
    )


def _problem(reader: ArchiveReader, findings: Findings) -> str:
    if not findings.spans:
        return (
            "no moment can be restored, because the archive has no intact snapshot to begin with. "
            "If the nodes have just begun with it, try again later; `quorate status` shows how far "
            "they are"
        )
    counts = {"gap": len(findings.gaps), "damaged file": len(reader.damage)}
    found = " and ".join(_count(number, noun) for noun, number in counts.items() if number)
    return found and f"the archive has {found}; the moments named as restorable can be restored"


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
