"""Opens and replays the saved data that `verify`, `restore` and `export` read.

A *source* is a backup file, an archive, or the data directory of a stopped node. It is never
modified. Key/value data is replayed up to a point in time. An embedded node's data can be read only
by the application that wrote it, so its files are only checked and copied.
"""

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.failed_command import GUIDE, describe_failure
from quorate.archive.archive import find_archive
from quorate.archive.contents import DamageError, NoArchiveError, NoSuchPointInTimeError
from quorate.archive.object_store import ArchiveError
from quorate.cli.backups.buckets import BucketObject, is_bucket, open_patient_store
from quorate.cli.backups.point_in_time import describe_date
from quorate.cli.backups.unpacking import STANDARD_INPUT, Unpacker, is_named_like_backup
from quorate.cli.common.terminal import ProgressLine, format_bytes, print_warning
from quorate.codec.origin import Origin
from quorate.node.findings.date import TOLERANCE_MS, describe_difference
from quorate.protocol.levels import Since
from quorate.raft.snapshot import LogStart
from quorate.replica.state_machine import ApplyError
from quorate.restore.new_cluster import check_sections
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import LATEST, PointInTime, replay_to_point_in_time
from quorate.restore.replay import ArchiveReader, LogPoint, Replay
from quorate.runtime.background import map_ahead
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.data_directory import (
    describe_contents,
    describe_incomplete_copy,
    describe_owner,
    find_below,
    naming_misplaced_data,
)
from quorate.runtime.files.directories import TemporaryDirectoryError
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.stores.directory import DirectoryStore
from quorate.storage.backup_reader import BackupContents
from quorate.storage.disk import Readable
from quorate.storage.errors import DirectoryInUseError, StorageError
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.storage.identity import Identity
from quorate.storage.quarantine import warning_of_quarantine
from quorate.storage.snapshots import snapshot_name


@dataclass(frozen=True, slots=True)
class BackupSource:
    """An open backup file whose snapshot has not been checked yet."""

    location: str
    identity: Identity
    snapshot: Readable

    @property
    def snapshot_location(self) -> str:
        return f"the snapshot in {self.location}"


Source = BackupSource | ArchiveReader | NodeData


@contextlib.contextmanager
def open_source(source: str) -> Iterator[Source]:
    """Opens a backup, archive or data directory, unpacking it if needed; `-` is standard input.

    Errors from the source are converted to `CommandFailure`, including those in the `with` block.
    """
    name = STANDARD_INPUT if source == "-" else source
    with contextlib.ExitStack() as stack:
        unpacker = Unpacker(name, stack)
        opened = None
        try:
            opened = _open(source, name, unpacker, stack)
            yield opened
        except ApplyError as error:
            is_memory = isinstance(error.original, MemoryError)
            first = "Try it with more memory first. " if is_memory else ""
            raise CommandFailure(
                f"{describe_failure(error.place, error.command, error.cause)}. {first}`--at "
                f"{error.place.entry - 1}` gives the data before its entry; to keep later writes "
                f"too, follow {GUIDE}"
            ) from error
        except (ArchiveError, CommandFailure, StorageError, TemporaryDirectoryError) as error:
            text = unpacker.without_temporary_names(str(error))
            if isinstance(error, DamageError) and isinstance(opened, BackupSource):
                text += ". Copy it again, or take another backup"
            status = error.status if isinstance(error, CommandFailure) else ExitStatus.FAILED
            raise CommandFailure(text, status) from error


def _open(source: str, name: str, unpacker: Unpacker, stack: contextlib.ExitStack) -> Source:
    path = Path(source)
    found: BackupContents | Path
    if source == "-":
        found = unpacker.open_input()
    elif source and path.is_dir():
        found = path
    elif source and path.exists():
        found = unpacker.open_file(path)
    # Decide by name rather than by probing: the permissions for an archive may not cover an object
    # with the same name as the archive's directory.
    elif (
        is_bucket(source)
        and is_named_like_backup(source)
        and (in_bucket := BucketObject.at(source))
    ):
        found = unpacker.open_object(in_bucket)
    else:
        store = open_patient_store(source)
        if "://" not in source:
            raise CommandFailure(f"{source} does not exist: give a backup file, or an archive")
        return ArchiveReader(find_archive(store), read_all=map_ahead)
    if isinstance(found, BackupContents):
        return BackupSource(name, *found)
    opened = _open_directory(found, unpacker, stack)
    located = opened.archive if isinstance(opened, ArchiveReader) else opened
    located.location = unpacker.without_temporary_names(located.location)
    return opened


def _open_directory(
    directory: Path, unpacker: Unpacker, stack: contextlib.ExitStack
) -> ArchiveReader | NodeData:
    if not find_below(directory, IDENTITY_NAME, depth=0):
        return _open_archive(directory, unpacker)
    disk = stack.enter_context(_lock(directory))
    if (plain := unpacker.unpack_directory(directory)) != directory:
        disk = stack.enter_context(_lock(plain))
    if text := warning_of_quarantine(disk):
        print_warning(text)
    with naming_misplaced_data(plain, print_warning):
        return NodeData(disk)


def _lock(directory: Path) -> DirectoryDisk:
    try:
        return DirectoryDisk(directory, is_read_only=True)
    except DirectoryInUseError as error:
        raise CommandFailure(
            f"{directory} is in use by a running node or another command: stop that, or take a "
            "backup with `quorate backup`"
        ) from error


def _open_archive(directory: Path, unpacker: Unpacker) -> ArchiveReader:
    if not os.access(directory, os.X_OK) and (owner := describe_owner(directory)):
        raise CommandFailure(f"cannot read {directory}; {owner}")
    try:
        archive = find_archive(DirectoryStore(unpacker.unpack_directory(directory)))
    except NoArchiveError as error:
        if contents := describe_contents(directory) or describe_incomplete_copy(directory):
            raise CommandFailure(f"there is no archive in {directory}; {contents}") from error
        raise
    return ArchiveReader(archive, read_all=map_ahead)


# ---------------------------------------------------------------------- properties of any source


def cluster_id_of(source: Source) -> str:
    return (source.archive if isinstance(source, ArchiveReader) else source.identity).cluster_id


def origin_of(source: Source) -> Origin:
    if isinstance(source, ArchiveReader):
        return source.archive.origin()
    return source.identity.origin


def machine_of_source(source: Source) -> str:
    """Returns the name of an embedded node's class or state machine; empty for key/value data."""
    return "" if isinstance(source, ArchiveReader) else source.identity.machine_name


def check_has_keys(source: Source) -> None:
    """Rejects an embedded node's state, for commands that must interpret the data."""
    if machine := machine_of_source(source):
        raise CommandFailure(
            f"this is the state of {machine}, which has no keys, and only its application can "
            "read it. `quorate verify`, `restore` and `recover` work on it"
        )


def archive_location_of(source: Source) -> str:
    """Returns the archive location of the source's cluster; empty if it is unknown."""
    if isinstance(source, ArchiveReader):
        return source.archive.location
    return source.archive_location if isinstance(source, NodeData) else ""


# ---------------------------------------------------------------------- key/value data


def replay_source(source: Source, point: PointInTime | None) -> Replay:
    """Returns the state at a point in time, by default the latest; warns of any damage found."""
    try:
        replay = _replay(source, point)
    except NoSuchPointInTimeError as error:
        if point is None or point.date_ms is None:
            raise
        understood = describe_date(point.date_ms)
        raise NoSuchPointInTimeError(f"{error}. The time was read as {understood}") from error
    show_point_in_time(point, replay.remarks)
    if replay.date_ms is not None and replay.state.level >= Since.DATES:
        warn_of_future_date(replay.date_ms)
    return replay


def show_point_in_time(point: PointInTime | None, remarks: tuple[str, ...] = ()) -> None:
    """Prints how a time was parsed, and any remarks about it."""
    if point is not None and point.date_ms is not None:
        click.echo(f"quorate: the point in time is {describe_date(point.date_ms)}", err=True)
    for text in remarks:
        click.echo(f"quorate: {text}", err=True)


def warn_of_future_date(date_ms: int) -> None:
    """Warns if a state's Unix time is ahead of this machine's clock: one of them is wrong."""
    if (ahead_ms := date_ms - wall_clock_ms()) > TOLERANCE_MS:
        print_warning(
            f"this state's Unix time is {describe_difference(ahead_ms)} this machine's clock, and "
            "so are the expiry times of its keys. If the clock is right, run `quorate date` on the "
            "cluster, and on one that is restored from this state"
        )


def _replay(source: Source, point: PointInTime | None) -> Replay:
    if isinstance(source, BackupSource):
        replay = Replay.of_snapshot(source.snapshot, source.snapshot_location)
        if point not in {None, PointInTime(index=replay.index)}:
            raise CommandFailure(
                f"{source.location} is a backup, which has only {replay.position}: leave out --at. "
                "Any point in time can be restored from an archive (`quorate serve --archive`)"
            )
        return replay
    if isinstance(source, NodeData):
        located, remarks = source.locate(point or LATEST, clock_ms=wall_clock_ms())
        replay = source.replay(located)
        replay.remarks = remarks
        for text in (*source.damage, *doubts_about_log(source, replay.index)):
            print_warning(text)
        return replay
    with showing_progress(source):
        replay = replay_to_point_in_time(source, point or LATEST, clock_ms=wall_clock_ms())
    if point is not None and point.date_ms is not None and replay.state.level < Since.DATES:
        print_warning(
            "the cluster had level 1, whose entries have no timestamps: near an outage, the point "
            "in time can be off by the length of the outage"
        )
    for text in source.damage:
        print_warning(f"{text}. Other files had the same data")
    return replay


def doubts_about_log(data: NodeData, index: int) -> list[str]:
    """Returns a warning if the state at this index may be uncommitted, or may not be the latest."""
    if index > data.committed_index:
        text = (
            f"the directory does not say whether the entries after index {data.committed_index} "
            "were committed: the last ones may hold writes that were never acknowledged, and other "
            "nodes may have later ones"
        )
        return [text]
    if index == data.last_index and not data.is_sole_voter:
        return [f"the directory ends with index {index}: other nodes may have later writes"]
    return []


def describe_state(replay: Replay) -> list[str]:
    keys = replay.keys
    return [
        f"data: {keys:,} {'key' if keys == 1 else 'keys'} at level {replay.state.level}",
        f"digest: {replay.machine.digest().hex()}",
    ]


@contextlib.contextmanager
def showing_progress(reader: ArchiveReader) -> Iterator[None]:
    """Shows on a terminal what is being read."""
    with contextlib.closing(ProgressLine()) as line:
        reader.on_progress = line.update
        yield


# ---------------------------------------------------------------------- embedded nodes


@dataclass(frozen=True, slots=True)
class ProgramState:
    """The checked files of a backup or of a stopped node."""

    identity: Identity
    files: dict[str, Readable]
    """The snapshot and the segments of the log, by name."""
    position: LogPoint
    """The last entry."""
    level: int
    """The feature level at that entry."""

    def describe(self) -> str:
        size = format_bytes(sum(file.size for file in self.files.values()))
        return (
            f"data: the state of {self.identity.machine_name} at level {self.level}, in files "
            f"of {size}. Their checksums are right; only its application can read it"
        )


@contextlib.contextmanager
def open_program_state(source: Source, point: PointInTime | None) -> Iterator[ProgramState]:
    """Checks a source for which `machine_of_source` is not empty, and opens its files."""
    if point is not None:
        raise CommandFailure(
            f"this is the state of {machine_of_source(source)}, and only its application could "
            "execute the log up to a point in time: leave out --at",
            ExitStatus.USAGE,
        )
    if isinstance(source, BackupSource):
        head = check_sections(source.snapshot, source.snapshot_location)
        name = snapshot_name(LogStart(head.last_applied, head.last_applied_term))
        position = _position(head.last_applied, head.level, head.time_ms + head.calendar.offset_ms)
        yield ProgramState(source.identity, {name: source.snapshot}, position, head.level)
        return
    assert isinstance(source, NodeData), "an embedded node writes no archive"
    for text in doubts_about_log(source, source.last_index):
        print_warning(text)
    level, date_ms = source.level_and_date()
    with source.open_files() as files:
        position = _position(source.last_index, level, date_ms)
        yield ProgramState(source.identity, files, position, level)


def _position(index: int, level: int, date_ms: int) -> LogPoint:
    return LogPoint(index, date_ms if level >= Since.DATES else None)
