"""What commands read the past from: a backup file, or an archive and a moment in it."""

import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from quorate.archive.archive import find_archive
from quorate.archive.errors import DamageError, reading
from quorate.archive.moments import LATEST, Moment, replay_moment
from quorate.archive.names import milliseconds_of
from quorate.archive.object_store import ArchiveError
from quorate.archive.reader import ArchiveReader
from quorate.archive.replay import Replay
from quorate.cli.errors import CommandFailure, ExitStatus
from quorate.cli.progress_line import ProgressLine
from quorate.runtime.background import map_ahead
from quorate.runtime.local_file import open_local_file
from quorate.runtime.stores.location import open_store
from quorate.storage.backup_reader import read_backup
from quorate.storage.disk import Readable
from quorate.storage.errors import StorageError


class MomentType(click.ParamType):  # type: ignore[type-arg]  # generic only for type checkers
    """An index, a date and time as in ISO 8601, or `@` and seconds since 1970."""

    name = "time|index"

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Moment:
        text = " ".join(str(value).upper().split())
        if re.fullmatch(r"[1-9][0-9]{0,15}", text):
            return Moment(index=int(text))
        if seconds := re.fullmatch(r"@([0-9]{1,11})(?:\.([0-9]+))?", text):
            return Moment(date_ms=int(seconds[1] + (seconds[2] or "").ljust(3, "0")[:3]))
        try:
            # Without a zone, `astimezone` takes that of this machine.
            date = datetime.fromisoformat(re.sub(r" ?(UTC|GMT)$", "Z", text)).astimezone()
        except (ValueError, OverflowError):
            self.fail(
                f"{value!r} is no moment: write a time such as '2026-12-25 14:03:07' (local) or "
                "2026-12-25T13:03:07Z, or the index of an entry, from 1 on",
                param,
                ctx,
            )
        return Moment(date_ms=milliseconds_of(date))


@dataclass(frozen=True, slots=True)
class BackupSource:
    """An open file of `quorate backup`; its snapshot was not checked yet."""

    location: str
    cluster_id: str
    snapshot: Readable

    @property
    def snapshot_location(self) -> str:
        return f"the snapshot in {self.location}"


@contextlib.contextmanager
def open_source(source: str) -> Iterator[BackupSource | ArchiveReader]:
    """Opens a backup or an archive. Errors of either become a `CommandFailure`."""
    try:
        if Path(source).is_file():
            with open_local_file(Path(source)) as file:
                with reading(source):
                    contents = read_backup(file, source)
                yield BackupSource(source, *contents)
        else:
            yield _open_archive(source)
    except DamageError as error:
        advice = ". Copy it again, or take another backup" if Path(source).is_file() else ""
        raise CommandFailure(f"{error}{advice}") from error
    except (ArchiveError, StorageError) as error:
        raise CommandFailure(str(error)) from error


def _open_archive(source: str) -> ArchiveReader:
    try:
        store = open_store(source)
    except ValueError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error
    if "://" not in source and not Path(source).is_dir():
        if source == "-" or Path(source).exists():
            text = f"{source} is not a file: save the backup in one, and give its name"
            raise CommandFailure(text, ExitStatus.USAGE)
        raise CommandFailure(f"{source} does not exist: give a backup file, or an archive")
    if "://" in source and source.lower().endswith(".tar"):
        raise CommandFailure("a backup has to be a local file: download it", ExitStatus.USAGE)
    return ArchiveReader(find_archive(store), read_all=map_ahead)


@contextlib.contextmanager
def showing_progress(reader: ArchiveReader) -> Iterator[None]:
    """Shows on a terminal what is being read."""
    with contextlib.closing(ProgressLine()) as line:
        reader.on_progress = line.update
        yield


def cluster_id_of(source: BackupSource | ArchiveReader) -> str:
    return source.cluster_id if isinstance(source, BackupSource) else source.archive.cluster_id


def replay_source(source: BackupSource | ArchiveReader, moment: Moment | None) -> Replay:
    """Returns the state at a moment, by default the latest one. It warns of damage on its way."""
    if isinstance(source, BackupSource):
        replay = Replay.of_snapshot(source.snapshot, source.snapshot_location)
        if moment not in {None, Moment(index=replay.index)}:
            raise CommandFailure(
                f"{source.location} is a backup, which has only {replay.position}: leave out --at. "
                "Any moment can be restored from an archive (`quorate serve --archive`)"
            )
        return replay
    with showing_progress(source):
        replay = replay_moment(source, moment or LATEST)
    if moment is not None and moment.date_ms is not None and replay.state.level == 1:
        click.echo(
            "quorate: warning: the cluster had level 1, whose entries have no dates of their own: "
            "around an outage, the moment can be wrong by its length",
            err=True,
        )
    for text in source.damage:
        click.echo(f"quorate: warning: {text}. Other files had the same data", err=True)
    return replay


def describe_state(replay: Replay) -> list[str]:
    keys = replay.keys
    return [
        f"data: {keys:,} {'key' if keys == 1 else 'keys'} at level {replay.state.level}",
        f"digest: {replay.machine.digest().hex()}",
    ]
