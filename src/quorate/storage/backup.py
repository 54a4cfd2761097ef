"""Creates a backup: a tar archive of a data directory with the newest snapshot and an empty log.

The identity file in a backup is marked as outdated, so no node starts on it. Such a node would vote
as a member that has forgotten its log. Instead, `disaster` creates a new cluster from the backup.
The identity file comes last, so a truncated archive does not unpack to a valid data directory.
`backup_reader` reads backups.
"""

import re
import tarfile

import msgspec

from quorate.storage import identity, users_file
from quorate.storage.errors import CorruptionError
from quorate.storage.segments import segment_name
from quorate.storage.snapshot_file import read_sections
from quorate.storage.store import Store
from quorate.storage.wal import empty_segment

CHECKED_AT_A_TIME_BYTES = 4 * 1024 * 1024
_LONGEST_CLUSTER_IN_NAME = 128
_END_OF_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)


def cluster_in_file_name(cluster_id: str) -> str:
    """Returns a cluster's id in characters that are safe at the beginning of a file's name."""
    return re.sub(r"^[.-]|[^\w.-]", "_", cluster_id[:_LONGEST_CLUSTER_IN_NAME], flags=re.ASCII)


class Backup:
    """The archive of the newest snapshot, as a `Readable` for any one thread.

    The snapshot stays readable when a newer one replaces it. Opening and all methods raise
    `StorageError` if it cannot be read. The node can continue.

    Args:
        store: the data directory, which must have a snapshot.
        date_s: the modification time of the files, in seconds since 1970.

    Attributes:
        index: the index of the last entry that the backup covers.
        size: the size of the archive, in bytes.
    """

    def __init__(self, store: Store, *, date_s: int) -> None:
        stored, self._name, self._file = store.snapshots.open_newest()
        self._snapshot_size = stored.size
        self._head = _header(self._name, stored.size, date_s)
        self._tail = _padding(stored.size)
        for name, data in _small_files(store).items():
            self._tail += _header(name, len(data), date_s) + data + _padding(len(data))
        self._tail += _END_OF_ARCHIVE
        self._unchecked = read_sections(self._file, self._name)
        self.index = stored.metadata.index
        self.size = len(self._head) + stored.size + len(self._tail)

    def check_more(self) -> int:
        """Checks the next part of the snapshot; returns its size, 0 when all of it is intact."""
        size = 0
        for section in self._unchecked:
            size += len(section)
            if size >= CHECKED_AT_A_TIME_BYTES:
                break
        return size

    def read_at(self, offset: int, length: int) -> bytes:
        """Returns the bytes from `offset` on; fewer than `length` only at the end."""
        data = self._head[offset : offset + length]
        start = offset + len(data) - len(self._head)  # in the snapshot
        wanted = min(length - len(data), self._snapshot_size - start)
        if wanted > 0:
            piece = self._file.read_at(start, wanted)
            if len(piece) < wanted:
                raise CorruptionError(self._name, start + len(piece), "the file ends too early")
            data += piece
        if len(data) < length:
            start = offset + len(data) - len(self._head) - self._snapshot_size  # in the tail
            data += self._tail[start : start + length - len(data)]
        return data

    def close(self) -> None:
        """Closes the snapshot."""
        self._file.close()


def _small_files(store: Store) -> dict[str, bytes]:
    """Returns the files that follow the snapshot. The store never mutates the values read here."""
    files = {segment_name(1): empty_segment()}
    users = store.users
    if users is not None:  # otherwise a node would require no login until it loads the snapshot
        files[users_file.FILE_NAME] = users_file.encode_users(users)
    outdated = msgspec.structs.replace(store.identity, is_outdated=True)
    return files | {identity.FILE_NAME: identity.encode_identity(outdated)}


def _header(name: str, size: int, date_s: int) -> bytes:
    header = tarfile.TarInfo(name)
    header.size, header.mtime, header.mode = size, date_s, 0o600
    return header.tobuf()


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)
