"""Finds the snapshot and the identity in a backup (see `backup`), without unpacking it.

Backups that were unpacked and repacked also work: the files may be in any order, inside a
directory, or mixed with other files.
"""

import tarfile
from typing import NamedTuple

from quorate.codec.errors import DecodeError
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage import identity, users_file
from quorate.storage.disk import SECTOR_SIZE, Readable
from quorate.storage.errors import CorruptionError, StorageError
from quorate.storage.identity import Identity
from quorate.storage.readables import ReadablePart, ReadingStream
from quorate.storage.snapshot_file import check_snapshot

MAX_FILES = 1000
"""The maximum number of files in a tar archive. A backup has four."""
MAX_SMALL_BYTES = 64 * 1024 * 1024
"""The size limit for anything that is read whole: a tar header, the identity, the users."""
_MALFORMED = (tarfile.TarError, ValueError, IndexError, OverflowError, RecursionError)
"""The exceptions that `tarfile` raises for malformed headers."""


class NoBackupError(StorageError):
    """A file is not a complete backup; the message says what to do."""


class OtherTarError(NoBackupError):
    """A file is not a backup, but may be a tar file of a data directory or of other data."""


class BackupContents(NamedTuple):
    """What a backup holds.

    Attributes:
        identity: the identity of the node that made it.
        snapshot: a snapshot file, which was not checked yet.
    """

    identity: Identity
    snapshot: Readable


def read_backup(file: Readable, location: str) -> BackupContents:
    """Reads and checks everything but the snapshot; `location` names the file in errors.

    Raises:
        NoBackupError: the file is something else, is truncated, or is damaged.
        UnsupportedFormatError: a later release wrote it.
    """
    parts = _parts(file, location)
    snapshots = [part for name, part in parts.items() if name.endswith(".snapshot")]
    logs = [part for name, part in parts.items() if name.endswith(".wal")]
    if identity.FILE_NAME not in parts:  # a backup begins with its snapshot
        raise _cut_off(location) if _begins_with_snapshot(file) else _no_backup(location)
    try:
        found = identity.decode_identity(_content(parts[identity.FILE_NAME]), location)
        if users_file.FILE_NAME in parts:
            users_file.decode_users(_content(parts[users_file.FILE_NAME]), location)
    except CorruptionError as error:
        raise _damaged(location, error.reason) from error
    except DecodeError as error:
        raise _damaged(location, "the users do not match their checksum") from error
    # A node's own directory has a log too, which must not be left out silently.
    if not found.is_outdated or len(snapshots) > 1 or any(log.size > SECTOR_SIZE for log in logs):
        raise OtherTarError(
            f"{location} is a copy of a node's data directory, not a file created by `quorate "
            "backup`: unpack it, and use `quorate recover`"
        )
    if not snapshots:
        raise _cut_off(location)
    return BackupContents(found, snapshots[0])


def check_backup(file: Readable, location: str) -> tuple[str, SnapshotMetadata]:
    """Reads all of a backup and compares its checksums.

    Returns:
        The id of its cluster, and what its snapshot covers.

    Raises:
        NoBackupError: the file is something else, is truncated, or is damaged.
        UnsupportedFormatError: a later release wrote it.
    """
    contents = read_backup(file, location)
    try:
        return contents.identity.cluster_id, check_snapshot(contents.snapshot, location)
    except CorruptionError as error:
        raise _damaged(location, f"{error.reason} in its snapshot") from error


class _HeaderStream(ReadingStream):
    """Keeps `tarfile` from following a header that names an absurd size."""

    def read(self, size: int = -1, /) -> bytes:
        if not 0 <= size <= MAX_SMALL_BYTES or self.tell() < 0:
            raise tarfile.ReadError("a header has a wrong size")
        return super().read(size)


def _parts(file: Readable, location: str) -> dict[str, Readable]:
    """Returns the data directory's files in a tar archive, keyed by base name."""
    parts: dict[str, Readable] = {}
    try:
        with tarfile.TarFile(fileobj=_HeaderStream(file)) as tar:
            for number, member in enumerate(tar):
                if number == MAX_FILES or member.size < 0:
                    raise _no_backup(location)
                name = member.name.rpartition("/")[2]
                if member.isreg() and _is_node_file(name):
                    _check_member(member, location, is_repeated=name in parts)
                    parts[name] = ReadablePart(file, start=member.offset_data, size=member.size)
    except _MALFORMED as error:
        raise _cut_off(location) if parts else _no_archive(file, location) from error
    return parts


def _is_node_file(name: str) -> bool:
    if name.startswith("._"):  # the tar of macOS keeps a file's attributes under such a name
        return False
    is_small_file = name in {identity.FILE_NAME, users_file.FILE_NAME}
    return is_small_file or name.endswith((".snapshot", ".wal"))


def _check_member(member: tarfile.TarInfo, location: str, *, is_repeated: bool) -> None:
    if is_repeated:
        raise OtherTarError(f"{location} holds the files of several backups or nodes: give one")
    if member.issparse():
        raise OtherTarError(
            f"{location} was packed with sparse files: unpack it, and pack it without --sparse"
        )


def _begins_with_snapshot(file: Readable) -> bool:
    return file.read_at(0, tarfile.LENGTH_NAME).rstrip(b"\0").endswith(b".snapshot")


def _content(part: Readable) -> bytes:
    return part.read_at(0, MAX_SMALL_BYTES)


def _no_archive(file: Readable, location: str) -> NoBackupError:
    if not file.size:
        return NoBackupError(f"{location} is empty: copy it again, or take another backup")
    return _no_backup(location)


def _cut_off(location: str) -> NoBackupError:
    return NoBackupError(
        f"{location} ends too early, or is damaged: copy it again, or take another backup"
    )


def _damaged(location: str, reason: str) -> NoBackupError:
    return NoBackupError(f"{location} is damaged ({reason}): copy it again, or take another backup")


def _no_backup(location: str) -> NoBackupError:
    return OtherTarError(
        f"{location} is not a Quorate backup: use a file created by `quorate backup`"
    )
