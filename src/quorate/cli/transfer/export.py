"""`quorate export`: writes a state of a cluster, a backup or an archive as JSON Lines."""

import contextlib
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

import click
from click.core import ParameterSource

from quorate.cli.backups.sources import PointInTimeType
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.interruption import interrupted_by_signals
from quorate.cli.common.parameters import Seconds, WholeNumber
from quorate.cli.common.progress_line import ProgressLine
from quorate.cli.transfer.export_output import is_stream, open_output, problem_with_name
from quorate.cli.transfer.export_source import records_of_cluster, records_of_source
from quorate.client.connection.access import Access
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.glob import glob_matches
from quorate.restore.points_in_time import PointInTime
from quorate.transfer.json_lines import lines_of
from quorate.transfer.records import KeyRecord, LibraryRecord, Record

_KEYS_PER_UPDATE = 1000


def _parse_file(_ctx: click.Context, _parameter: click.Parameter, text: str) -> Path | None:
    if problem := problem_with_name(text):
        raise click.BadParameter(problem)
    return None if text == "-" else Path(text)


@click.command()
@click.argument("file", default="-", callback=_parse_file)
@partial(cluster_options, unless="source")
@click.option(
    "--from",
    "source",
    metavar="BACKUP|ARCHIVE|DATA_DIR",
    help="Export a file of `quorate backup`, an archive, or the data directory of a stopped node, "
    "in place of a running cluster.",
)
@click.option(
    "--at",
    "point",
    type=PointInTimeType(),
    help="The point in time to export, as for `quorate restore`. By default the latest one.",
)
@click.option(
    "--db",
    "databases",
    metavar="N",
    type=WholeNumber(0, DATABASES - 1),
    multiple=True,
    help="Only the keys of this database; may be repeated.",
)
@click.option(
    "--match",
    "patterns",
    metavar="PATTERN",
    multiple=True,
    help="Only the keys that match, as for KEYS: 'user:*'; may be repeated.",
)
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=60.0,
    show_default=True,
    help="Seconds to wait for the cluster without progress.",
)
def export(
    file: Path | None,
    servers: tuple[str, ...],
    access: Access,
    source: str | None,
    point: PointInTime | None,
    databases: tuple[int, ...],
    patterns: tuple[str, ...],
    timeout: float,
    *,
    force: bool,
) -> None:
    """Writes one consistent state as JSON Lines, to FILE or standard output.

    Each key is one line, with its type and deadline. A FILE that ends with .gz is compressed.
    `quorate import` reads it. Libraries and scripts are exported unless --db or --match is given.

    Users and sessions are not exported: `quorate backup` keeps those.
    """
    _check_source(file, source, point)
    has_summary = not is_stream(file)
    beside = None if is_stream(file) else file
    counts: Counter[str] = Counter()
    with (
        interrupted_by_signals(),
        open_output(file, may_replace=force) as write,
        (
            records_of_cluster(servers, access, beside=beside, timeout_s=timeout)
            if source is None
            else records_of_source(source, point)
        ) as records,
    ):
        chosen = _chosen(records, databases, patterns) if databases or patterns else records
        if not has_summary:
            write(lines_of(chosen))
            return
        with contextlib.closing(ProgressLine()) as line:
            write(lines_of(_counted(chosen, counts, line)))
    click.echo(f"{click.format_filename(str(file))}: {_summary(counts)}; no users or sessions")


def _check_source(file: Path | None, source: str | None, point: PointInTime | None) -> None:
    if source is None:
        if point is not None:
            raise click.UsageError("--at is a moment of an archive: give that with --from")
    elif click.get_current_context().get_parameter_source("servers") is ParameterSource.COMMANDLINE:
        raise click.UsageError("give either --servers or --from")
    elif file is not None and file.exists() and Path(source).exists() and file.samefile(source):
        raise click.UsageError("FILE is the backup itself: give another name")


def _chosen(
    records: Iterable[Record], databases: tuple[int, ...], patterns: tuple[str, ...]
) -> Iterator[Record]:
    globs = [os.fsencode(pattern) for pattern in patterns]
    for record in records:
        if (
            isinstance(record, KeyRecord)
            and (not databases or record.database in databases)
            and (not globs or any(glob_matches(glob, record.key) for glob in globs))
        ):
            yield record


def _counted(
    records: Iterable[Record], counts: Counter[str], line: ProgressLine
) -> Iterator[Record]:
    for record in records:
        if not isinstance(record, KeyRecord):
            counts["libraries" if isinstance(record, LibraryRecord) else "scripts"] += 1
        elif record.is_first:
            counts["keys"] += 1
            if counts["keys"] % _KEYS_PER_UPDATE == 0:
                line.update(f"{counts['keys']:,} keys written")
        yield record


def _summary(counts: Counter[str]) -> str:
    singulars = {"keys": "key", "libraries": "library", "scripts": "script"}
    return ", ".join(
        f"{counts[plural]:,} {singular if counts[plural] == 1 else plural}"
        for plural, singular in singulars.items()
        if counts[plural] or plural == "keys"
    )
