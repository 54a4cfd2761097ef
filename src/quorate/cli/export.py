"""`quorate export`: writes the data of a cluster, a backup or an archive as JSON Lines.

A running cluster is exported from a temporary backup, so the data is consistent. Standard output
and pipes are written directly. A regular file keeps a temporary name until it is complete.
"""

import contextlib
import os
import re
import sys
import tempfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO

import click

from quorate.admin.errors import CommandFailure
from quorate.archive.archive import read_head
from quorate.archive.contents import reading
from quorate.cli.backups.download import download_backup
from quorate.cli.backups.point_in_time import PointInTimeType
from quorate.cli.backups.sources import (
    BackupSource,
    check_has_keys,
    open_source,
    replay_source,
    warn_of_future_date,
)
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.output_file import OutputFile, interrupted_by_signals
from quorate.cli.common.parameters import Seconds, WholeNumber, is_typed
from quorate.cli.common.terminal import ProgressLine
from quorate.client.connection.access import Access
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.glob import glob_matches
from quorate.restore.points_in_time import PointInTime
from quorate.runtime.files.directories import temporary_directory
from quorate.runtime.files.system_errors import cause_of
from quorate.storage.snapshot_file import read_sections
from quorate.transfer.json_lines import lines_of
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, SourceError
from quorate.transfer.snapshot import records_of

_KEYS_PER_UPDATE = 1000

_BLOCK_BYTES = 64 * 1024
_GZIP_FORMAT = 16 + zlib.MAX_WBITS
_OTHER_FORMATS = (".bz2", ".csv", ".rdb", ".tar", ".tar.gz", ".tgz", ".xz", ".zip", ".zst")


def _parse_file(_ctx: click.Context, _parameter: click.Parameter, text: str) -> Path | None:
    if problem := _problem_with_name(text):
        raise click.BadParameter(problem)
    return None if text == "-" else Path(text)


def _problem_with_name(text: str) -> str:
    """Returns why the text is not a valid name for an export; empty if it is valid."""
    path = Path(text)
    if not text:
        return "the name is empty"
    if re.match(r"[a-z][a-z0-9+]*://", text, re.IGNORECASE):
        return f"{text} is not a local file: give a cluster with --servers, and upload with a pipe"
    if text.endswith("/") or path.is_dir():
        return f"{text} is a directory: give a file, such as {path / 'data.jsonl'}"
    if text.startswith("~") and "/" in text and not path.parent.exists():
        return f"the ~ in {text} was not expanded: write the full path"
    if text.lower().endswith(_OTHER_FORMATS):
        return (
            f"{text} would hold JSON Lines: use a name that ends with .jsonl or .jsonl.gz; to read "
            "a backup, use --from"
        )
    return ""


@click.command()
@click.argument("file", default="-", callback=_parse_file)
@partial(cluster_options, unless="source")
@click.option(
    "--from",
    "source",
    metavar="BACKUP|ARCHIVE|DATA_DIR",
    help="Export from a backup file, an archive or a stopped node's data directory, instead of a "
    "running cluster.",
)
@click.option(
    "--at",
    "point",
    type=PointInTimeType(),
    help="The point in time to export, as for `quorate restore`. Defaults to the latest state.",
)
@click.option(
    "--db",
    "databases",
    metavar="N",
    type=WholeNumber(0, DATABASES - 1),
    multiple=True,
    help="Export only the keys in this database. May be repeated.",
)
@click.option(
    "--match",
    "patterns",
    metavar="PATTERN",
    multiple=True,
    help="Export only the keys that match this KEYS pattern, such as 'user:*'. May be repeated.",
)
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=60.0,
    show_default=True,
    help="Give up if the cluster makes no progress for this many seconds.",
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
    """Exports a consistent copy of the data as JSON Lines, to FILE or standard output.

    Each key is written as one line, with its type and expiry time. If FILE ends with .gz, it is
    compressed. You can load the result with `quorate import`. Function libraries and scripts are
    included unless you use --db or --match.

    Users and sessions are not exported. Use `quorate backup` to save them.
    """
    _check_source(file, source, point)
    has_summary = not _is_stream(file)
    beside = None if _is_stream(file) else file
    counts: Counter[str] = Counter()
    with (
        interrupted_by_signals(),
        _open_output(file, may_replace=force) as write,
        (
            _records_of_cluster(servers, access, beside=beside, timeout_s=timeout)
            if source is None
            else _records_of_source(source, point)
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
            raise click.UsageError(
                "--at selects a point in time in an archive: give the archive with --from"
            )
    elif is_typed("servers"):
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


# ---------------------------------------------------------------------- the records


@contextlib.contextmanager
def _records_of_cluster(
    servers: Sequence[str], access: Access, *, beside: Path | None, timeout_s: float
) -> Iterator[Iterator[Record]]:
    """Downloads a backup into a private file, and yields its records.

    The file is created next to `beside`, or in the temporary directory if `beside` is None.
    """
    directory = temporary_directory() if beside is None else beside.resolve().parent
    with contextlib.ExitStack() as stack:
        # The file is unlinked once it is open, so that even a kill does not leave it behind.
        with tempfile.TemporaryDirectory(prefix=".quorate-export-", dir=directory) as temporary:
            path = Path(temporary) / "backup.tar"
            try:
                download_backup(servers, access, path, timeout_s=timeout_s)
            except CommandFailure as failure:
                if not isinstance(cause := failure.__cause__, OSError):
                    raise
                remedy = "give a FILE on another disk" if beside else "set TMPDIR, or give a FILE"
                raise CommandFailure(
                    f"cannot write a temporary copy of the data in {directory}: {cause_of(cause)}. "
                    f"Make room there, or {remedy}"
                ) from cause
            records = stack.enter_context(_records_of_source(str(path), None))
        yield records


@contextlib.contextmanager
def _records_of_source(source: str, point: PointInTime | None) -> Iterator[Iterator[Record]]:
    """Yields the records of a backup, or of a point in time in an archive or a data directory."""
    with open_source(source) as opened:
        check_has_keys(opened)
        if isinstance(opened, BackupSource) and point is None:
            head = read_head(opened.snapshot, opened.snapshot_location)
            warn_of_future_date(head.time_ms + head.calendar.offset_ms)
            sections = _sections(opened)  # without the whole state in memory
        else:
            sections = replay_source(opened, point).state.snapshot()
        try:
            yield records_of(sections)
        except SourceError as error:
            raise CommandFailure(f"{source}: {error}") from error


def _sections(backup: BackupSource) -> Iterator[bytes]:
    with reading(backup.snapshot_location):
        yield from read_sections(backup.snapshot, backup.snapshot_location)


# ---------------------------------------------------------------------- the output


def _is_stream(path: Path | None) -> bool:
    """Whether this is standard output (None), a pipe or a device, which are written in place."""
    return path is None or (path.exists() and not path.is_file())


@contextlib.contextmanager
def _open_output(
    path: Path | None, *, may_replace: bool
) -> Iterator[Callable[[Iterable[bytes]], None]]:
    """Yields a function that writes the lines. A file gets its name only if no error occurs.

    Raises:
        CommandFailure: the file exists, or cannot be written.
        OSError: a stream cannot be written.
    """
    if path is None:
        yield partial(_write, partial(_send, sys.stdout.buffer), is_compressed=False)
        return
    is_compressed = path.suffix.lower() == ".gz"
    if _is_stream(path):
        with path.open("wb") as stream:
            yield partial(_write, partial(_send, stream), is_compressed=is_compressed)
        return
    with contextlib.closing(OutputFile(path, may_replace=may_replace)) as file:
        yield partial(_write, file.append, is_compressed=is_compressed)
        file.publish()


def _send(stream: BinaryIO, block: bytes) -> None:
    stream.write(block)
    stream.flush()


def _write(send: Callable[[bytes], None], lines: Iterable[bytes], *, is_compressed: bool) -> None:
    blocks = _blocks(lines)
    for block in _compressed(blocks) if is_compressed else blocks:
        send(block)


def _blocks(lines: Iterable[bytes]) -> Iterator[bytes]:
    block: list[bytes] = []
    size = 0
    for line in lines:
        block.append(line)
        size += len(line)
        if size >= _BLOCK_BYTES:
            yield b"".join(block)
            block, size = [], 0
    yield b"".join(block)


def _compressed(blocks: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(wbits=_GZIP_FORMAT)
    yield from map(compressor.compress, blocks)
    yield compressor.flush()
