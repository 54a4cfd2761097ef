"""`quorate export`: writes the data of a cluster, a backup or an archive as JSON Lines or RDB.

A running cluster is exported from a temporary backup, so the data is consistent. Standard output
and pipes are written directly. A regular file keeps a temporary name until it is complete.
"""

import contextlib
import io
import os
import re
import sys
import tempfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO, BinaryIO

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
from quorate.cli.common.output_file import OutputFile, hide_from_other_users, interrupted_by_signals
from quorate.cli.common.parameters import Seconds, WholeNumber, is_typed
from quorate.cli.common.terminal import ProgressLine, print_warning
from quorate.client.connection.access import Access
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.glob import glob_matches
from quorate.rdb.dialects import LOADED_BY, OF_REDIS_7_4, Dialect, dialect_of
from quorate.restore.points_in_time import PointInTime
from quorate.runtime.files.directories import temporary_directory
from quorate.runtime.files.system_errors import cause_of
from quorate.storage.snapshot_file import read_sections
from quorate.transfer.json_lines import lines_of
from quorate.transfer.rdb_writer import OldServerError, RdbFile
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, SourceError
from quorate.transfer.snapshot import records_of
from quorate.transfer.spool import OpenSpool

_KEYS_PER_UPDATE = 1000

_BLOCK_BYTES = 64 * 1024
_GZIP_FORMAT = 16 + zlib.MAX_WBITS
_OTHER_FORMATS = (".bz2", ".csv", ".tar", ".tar.gz", ".tgz", ".xz", ".zip", ".zst")
_ENDINGS = {"jsonl": (".jsonl", ".jsonl.gz"), "rdb": (".rdb", ".rdb.gz")}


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
            f"{text} is named like a format that is not exported: use a name that ends with "
            ".jsonl, .jsonl.gz or .rdb; to read a backup, use --from"
        )
    return ""


def _parse_server(_ctx: click.Context, _parameter: click.Parameter, text: str) -> Dialect:
    dialect = dialect_of(text)
    if dialect is None:
        raise click.BadParameter(
            "give the server with its major and minor version, such as redis-7.2 or valkey-9.1. "
            "The oldest are redis-5.0 and valkey-7.2"
        )
    return dialect


@click.command()
@click.argument("file", default="-", callback=_parse_file)
@partial(cluster_options, unless="source")
@click.option(
    "--format",
    "format_name",
    type=click.Choice([*_ENDINGS], case_sensitive=False),
    help="JSON Lines, or an RDB file for Redis and Valkey. Defaults to rdb if FILE ends with .rdb "
    "or .rdb.gz, and to jsonl otherwise.",
)
@click.option(
    "--for",
    "dialect",
    metavar="SERVER-VERSION",
    default="redis-7.4",
    show_default=True,
    callback=_parse_server,
    help="The server that will load the RDB file, such as redis-6.2, redis-8.10.4 or "
    "valkey-9.1. The export fails if that server cannot store the data.",
)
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
def export(  # noqa: PLR0913 - one for each option
    file: Path | None,
    servers: tuple[str, ...],
    access: Access,
    format_name: str | None,
    dialect: Dialect,
    source: str | None,
    point: PointInTime | None,
    databases: tuple[int, ...],
    patterns: tuple[str, ...],
    timeout: float,
    *,
    force: bool,
) -> None:
    """Exports a consistent copy of the data as JSON Lines or RDB.

    In JSON Lines, each key is written as one line, with its type and expiry time. Redis and Valkey
    load an RDB file at startup, and `quorate import` reads both formats. If FILE ends with .gz, it
    is compressed. Function libraries are included unless you use --db or --match, and so are
    scripts in JSON Lines.

    Without FILE, the data goes to standard output. Users and sessions are not exported. Use
    `quorate backup` to save them.
    """
    _check_source(file, source, point)
    is_rdb = _choose_format(file, format_name) == "rdb"
    has_summary = not _is_stream(file)
    beside = None if _is_stream(file) else file
    # An export of a backup as JSON Lines must work without a writable directory.
    open_spool: OpenSpool = partial(_open_spool, beside) if is_rdb else io.BytesIO
    rdb = RdbFile(dialect, open_spool) if is_rdb else None
    counts: Counter[str] = Counter()
    with (
        interrupted_by_signals(),
        _open_output(file, may_replace=force) as write,
        (
            _records_of_cluster(servers, access, open_spool, beside=beside, timeout_s=timeout)
            if source is None
            else _records_of_source(source, point, open_spool)
        ) as records,
        contextlib.closing(ProgressLine()) as line,
    ):
        chosen = _chosen(records, databases, patterns) if databases or patterns else records
        counted = _counted(chosen, counts, line if has_summary else None)
        try:
            write(lines_of(counted) if rdb is None else rdb.blocks(counted))
        except OldServerError as error:
            raise CommandFailure(str(error)) from error
    if rdb is not None:
        _warn_about(rdb, scripts=counts.pop("scripts", 0))
    if has_summary:
        click.echo(f"{click.format_filename(str(file))}: {_summary(counts)}; {_remarks(rdb)}")


def _choose_format(file: Path | None, given: str | None) -> str:
    name = "" if file is None else file.name.lower()
    named = next((each for each, endings in _ENDINGS.items() if name.endswith(endings)), None)
    chosen = given or named or "jsonl"
    if named not in (None, chosen):
        raise click.UsageError(f"with --format {chosen}, give a FILE that ends with .{chosen}")
    if chosen != "rdb" and is_typed("dialect"):
        raise click.UsageError("--for applies only to RDB files: add --format rdb")
    if chosen == "rdb" and file is None and sys.stdout.isatty():
        raise click.UsageError("RDB is a binary format: give a FILE, such as dump.rdb")
    return chosen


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
    records: Iterable[Record], counts: Counter[str], line: ProgressLine | None
) -> Iterator[Record]:
    for record in records:
        if not isinstance(record, KeyRecord):
            counts["libraries" if isinstance(record, LibraryRecord) else "scripts"] += 1
        elif record.is_first:
            counts["keys"] += 1
            if line is not None and counts["keys"] % _KEYS_PER_UPDATE == 0:
                line.update(f"{counts['keys']:,} keys written")
        yield record


def _summary(counts: Counter[str]) -> str:
    singulars = {"keys": "key", "libraries": "library", "scripts": "script"}
    return ", ".join(
        f"{counts[plural]:,} {singular if counts[plural] == 1 else plural}"
        for plural, singular in singulars.items()
        if counts[plural] or plural == "keys"
    )


def _remarks(rdb: RdbFile | None) -> str:
    if rdb is None:
        return "no users or sessions"
    is_portable = not (rdb.has_disputed_size or rdb.valkey_libraries)
    servers = f", for {LOADED_BY[rdb.version]}" if is_portable else ""
    return f"no users, settings, sessions or feeds\nRDB version {rdb.version}{servers}"


def _warn_about(rdb: RdbFile, *, scripts: int) -> None:
    if scripts:
        print_warning(
            f"RDB files hold no cached scripts ({scripts:,} left out). Clients load them again "
            "after NOSCRIPT, as after any restart of Redis"
        )
    if rdb.version == OF_REDIS_7_4 and not is_typed("dialect"):
        print_warning(
            "some hash fields expire, so only Redis 7.4 or later loads this file. For Valkey, "
            "add its version, such as --for valkey-9.1"
        )
    for first_line in rdb.valkey_libraries:
        print_warning(
            f"the library that begins with {repr(first_line)[1:]} seems to use Valkey's `server`, "
            "so Redis may not start with this file. Change `server` to `redis`, run FUNCTION LOAD "
            "REPLACE, and export again"
        )
    if rdb.has_disputed_size:
        print_warning(
            "a stream contains a string of 16,378 or 2,097,146 bytes, which releases of Redis and "
            "Valkey encode differently. The file can crash any server but the one that --for names "
            "(by default redis-7.4), so check it with your server's own redis-check-rdb"
        )


# ---------------------------------------------------------------------- temporary files


def _temporary_place(beside: Path | None) -> Path:
    return temporary_directory() if beside is None else beside.resolve().parent


def _no_room(beside: Path | None, cause: OSError) -> CommandFailure:
    remedy = "give a FILE on another disk" if beside else "set TMPDIR, or give a FILE"
    return CommandFailure(
        f"cannot write a temporary copy of the data in {_temporary_place(beside)}: "
        f"{cause_of(cause)}. Make room there, or {remedy}"
    )


@contextlib.contextmanager
def _open_spool(beside: Path | None) -> Iterator[IO[bytes]]:
    directory = _temporary_place(beside)
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            yield file
    except OSError as error:
        raise _no_room(beside, error) from error


# ---------------------------------------------------------------------- the records


@contextlib.contextmanager
def _records_of_cluster(
    servers: Sequence[str],
    access: Access,
    open_spool: OpenSpool,
    *,
    beside: Path | None,
    timeout_s: float,
) -> Iterator[Iterator[Record]]:
    """Downloads a backup into a private file, and yields its records.

    The file is created next to `beside`, or in the temporary directory if `beside` is None.
    """
    directory = _temporary_place(beside)
    with contextlib.ExitStack() as stack:
        # The file is unlinked once it is open, so that even a kill does not leave it behind.
        with tempfile.TemporaryDirectory(prefix=".quorate-export-", dir=directory) as temporary:
            path = Path(temporary) / "backup.tar"
            try:
                download_backup(servers, access, path, timeout_s=timeout_s)
            except CommandFailure as failure:
                if not isinstance(cause := failure.__cause__, OSError):
                    raise
                raise _no_room(beside, cause) from cause
            records = stack.enter_context(_records_of_source(str(path), None, open_spool))
        yield records


@contextlib.contextmanager
def _records_of_source(
    source: str, point: PointInTime | None, open_spool: OpenSpool
) -> Iterator[Iterator[Record]]:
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
            yield records_of(sections, open_spool)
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
    """Yields a function that writes the data. A file gets its name only if no error occurs.

    Raises:
        CommandFailure: the file exists, or cannot be written.
        OSError: a stream cannot be written.
    """
    if path is None:
        hide_from_other_users(sys.stdout.buffer)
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


def _write(send: Callable[[bytes], None], pieces: Iterable[bytes], *, is_compressed: bool) -> None:
    blocks = _blocks(pieces)
    for block in _compressed(blocks) if is_compressed else blocks:
        send(block)


def _blocks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    block: list[bytes] = []
    size = 0
    for piece in pieces:
        block.append(piece)
        size += len(piece)
        if size >= _BLOCK_BYTES:
            yield b"".join(block)
            block, size = [], 0
    yield b"".join(block)


def _compressed(blocks: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(wbits=_GZIP_FORMAT)
    yield from map(compressor.compress, blocks)
    yield compressor.flush()
