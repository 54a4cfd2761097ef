"""Finds the snapshot and the identity in a backup (`backup`), without unpacking it."""

import tarfile
from typing import NamedTuple

from quorate.storage import identity
from quorate.storage.disk import Readable
from quorate.storage.errors import StorageError
from quorate.storage.readables import ReadablePart, ReadingStream

_MAX_IDENTITY_BYTES = 1024 * 1024
_COMPRESSIONS = {
    b"\x1f\x8b": "gunzip",
    b"BZh": "bunzip2",
    b"\xfd7zXZ": "unxz",
    b"\x28\xb5\x2f\xfd": "unzstd",
    b"PK\x03\x04": "unzip",
}


class NoBackupError(StorageError):
    """A file is no complete backup; the text says what to do."""


class BackupContents(NamedTuple):
    """What a backup holds.

    Attributes:
        cluster_id: of the cluster that it was made of.
        snapshot: a snapshot file, which was not checked yet.
    """

    cluster_id: str
    snapshot: Readable


def read_backup(file: Readable, location: str) -> BackupContents:
    """Reads the table of contents and the identity; `location` names the file in errors.

    Raises:
        NoBackupError: the file is something else, or was cut off.
        CorruptionError: the identity is not what was written.
        UnsupportedFormatError: a later release wrote it.
    """
    parts = _parts(file, location)
    snapshots = [part for name, part in parts.items() if name.endswith(".snapshot")]
    described = parts.get(identity.FILE_NAME)
    if described is not None:
        found = identity.decode_identity(described.read_at(0, _MAX_IDENTITY_BYTES), location)
        # A node's own directory has a log too, which must not be left out silently.
        if found.is_outdated and len(snapshots) == 1:
            return BackupContents(found.cluster_id, snapshots[0])
        raise NoBackupError(
            f"{location} is a copy of a node's data directory, not a file of `quorate backup`: "
            "unpack it, and use `quorate recover`"
        )
    if snapshots:
        raise _cut_off(location)
    raise _no_backup(location)


def _parts(file: Readable, location: str) -> dict[str, Readable]:
    """Returns the files in a tar archive, by their names without folders."""
    parts: dict[str, Readable] = {}
    try:
        with tarfile.TarFile(fileobj=ReadingStream(file)) as tar:
            for member in tar:
                if member.isreg():
                    part = ReadablePart(file, start=member.offset_data, size=member.size)
                    parts[member.name.rpartition("/")[2]] = part
    except tarfile.TarError as error:
        if parts:
            raise _cut_off(location) from error
        beginning = file.read_at(0, 8)
        for magic, program in _COMPRESSIONS.items():
            if beginning.startswith(magic):
                raise NoBackupError(
                    f"{location} is compressed: unpack it first, with {program}"
                ) from error
        raise _no_backup(location) from error
    return parts


def _cut_off(location: str) -> NoBackupError:
    return NoBackupError(f"{location} ends too early: copy it again, or take another backup")


def _no_backup(location: str) -> NoBackupError:
    return NoBackupError(f"{location} is no backup of Quorate: give a file of `quorate backup`")
