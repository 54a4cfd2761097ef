"""`quorate backup`: saves one consistent state of a running cluster in a file."""

import contextlib
import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.object_store import ArchiveError
from quorate.cli.backups.buckets import (
    BucketObject,
    is_bucket,
    open_patient_store,
)
from quorate.cli.backups.download import SavedBackup, download_backup
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.output_file import hide_from_other_users, interrupted_by_signals
from quorate.cli.common.parameters import Seconds
from quorate.cli.common.terminal import format_bytes
from quorate.client.connection.access import Access
from quorate.runtime.files.directories import TemporaryDirectoryError, temporary_directory
from quorate.runtime.files.local_file import LocalFile

_COMPRESSED = (".gz", ".tgz", ".bz2", ".xz", ".zst", ".zip")
_STANDARD_OUTPUT = ("-", "/dev/stdout")

Download = Callable[[Path], SavedBackup]


def _parse_file(_ctx: click.Context, _parameter: click.Parameter, text: str) -> str:
    if problem := _problem_with(text):
        raise click.BadParameter(problem)
    return text


def _problem_with(text: str) -> str:
    """Returns why the text is not a valid name for a backup; empty if it is valid."""
    if not text:
        return "the name is empty"
    if text in _STANDARD_OUTPUT:
        is_terminal = sys.stdout.isatty()
        return "standard output is a terminal: add > FILE or a pipe" if is_terminal else ""
    if Path(text).is_dir():
        return ""
    if text.lower().endswith(_COMPRESSED):
        return (
            "a backup is a plain tar file: use a name that ends with .tar, or compress it in a "
            "pipe, as in `quorate backup - | gzip > FILE`"
        )
    return "" if is_bucket(text) else _problem_with_path(text)


def _problem_with_path(text: str) -> str:
    if re.match(r"[a-z][a-z0-9+]*://", text, re.IGNORECASE):
        return (
            f"{text} is not a local file: give s3://BUCKET/FOLDER/, or upload it with a pipe from "
            "`quorate backup -`"
        )
    if text.startswith("~") and "/" in text and not Path(text).parent.exists():
        return f"the ~ in {text} was not expanded: write the full path"
    return (
        f"there is no directory {text}: create it, or correct the path"
        if text.endswith("/")
        else ""
    )


@click.command()
@click.argument("file", callback=_parse_file)
@cluster_options
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=60.0,
    show_default=True,
    help="Give up after this many seconds without progress, for example while waiting for a "
    "majority or for another backup to finish.",
)
def backup(
    file: str, servers: tuple[str, ...], access: Access, timeout: float, *, force: bool
) -> None:
    """Saves a consistent backup of the cluster to FILE.

    The backup contains all keys and users, including every write that was acknowledged before the
    command started. The cluster keeps serving. Use `quorate restore` to create a new cluster from a
    backup.

    If FILE is a directory, the backup is saved there under a generated name. FILE may also be - for
    standard output, s3://BUCKET/NAME.tar or s3://BUCKET/FOLDER/. In these cases the backup is first
    downloaded to TMPDIR and checked.

    For point-in-time recovery, archive continuously with `quorate serve --archive`.
    """
    download = partial(download_backup, servers, access, timeout_s=timeout, may_replace=force)
    path = Path(file)
    is_stream = file in _STANDARD_OUTPUT or path.is_fifo() or path.is_char_device()
    try:
        with interrupted_by_signals():
            if is_bucket(file):
                place, saved = _save_in_bucket(download, file, may_replace=force)
            elif is_stream:
                place, saved = _send(download, file)
            else:
                saved = download(path)
                place = click.format_filename(saved.path)
    except (ArchiveError, TemporaryDirectoryError) as error:
        raise CommandFailure(str(error)) from error
    click.echo(
        f"{place}: cluster {saved.cluster_id} up to index {saved.last_index}, "
        f"{format_bytes(saved.size)}, from {saved.server}, checked",
        err=is_stream,
    )


@contextlib.contextmanager
def _temporary_backup(download: Download) -> Iterator[tuple[SavedBackup, BinaryIO]]:
    """Yields a checked backup. Its file is already unlinked, so even a kill leaves nothing."""
    with tempfile.TemporaryDirectory(
        prefix="quorate-backup-", dir=temporary_directory()
    ) as directory:
        try:
            saved = download(Path(directory))
        except CommandFailure as failure:
            if not isinstance(failure.__cause__, OSError):
                raise
            raise CommandFailure(f"{failure}. Set TMPDIR to use another directory") from failure
        file = saved.path.open("rb")
    with file:
        yield saved, file


def _send(download: Download, name: str) -> tuple[str, SavedBackup]:
    """Downloads the whole backup before piping it, since a pipe cannot be rewound for a retry."""
    with contextlib.ExitStack() as stack:
        stream: BinaryIO = sys.stdout.buffer
        if name in _STANDARD_OUTPUT:
            name = "standard output"
            hide_from_other_users(stream)
        else:  # opened first, so that the pipe's reader gets EOF if the backup fails
            stream = stack.enter_context(Path(name).open("wb"))
        saved, file = stack.enter_context(_temporary_backup(download))
        shutil.copyfileobj(file, stream)
        stream.flush()
    return click.format_filename(name), saved


def _save_in_bucket(
    download: Download, address: str, *, may_replace: bool
) -> tuple[str, SavedBackup]:
    named = None
    if address.lower().endswith(".tar") and (named := BucketObject.at(address)) is None:
        text = "write s3://BUCKET/NAME.tar, with a name in ASCII that does not begin with a dot"
        raise CommandFailure(text, ExitStatus.USAGE)
    if named is not None and not may_replace and named.exists():
        raise CommandFailure(f"{address} exists: give another name, or --force to replace it")
    directory = open_patient_store(address) if named is None else named.directory
    with _temporary_backup(download) as (saved, file):
        name = saved.path.name if named is None else named.name
        directory.put(name, LocalFile(file.fileno()))
    return directory.location(name), saved
