"""A backup: a tar archive of a data directory that holds the newest snapshot and an empty log.

Its identity is marked as outdated, so no node starts on it: it would vote as a member that has
forgotten its log. `disaster` makes a new cluster from it. The identity comes last in the archive,
so an archive that was cut off unpacks to no data directory at all. `backup_reader` reads one.
"""

import tarfile
from collections.abc import Iterator
from itertools import islice

import msgspec

from quorate.storage import identity, users_file
from quorate.storage.disk import File
from quorate.storage.errors import CorruptionError
from quorate.storage.segments import segment_name
from quorate.storage.snapshot_file import read_sections
from quorate.storage.store import Store
from quorate.storage.wal import empty_segment

PIECE_BYTES = 256 * 1024
_SECTIONS_AT_A_TIME = 16
_END_OF_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)


class Backup:
    """One archive. It is made in the store's thread; then any one thread may call its methods.

    The methods raise `StorageError` if the snapshot cannot be read. The node can go on.

    Args:
        store: has a snapshot.
        date_s: of the files, in seconds since 1970.

    Attributes:
        index: of the last entry that the backup covers; known after `open`.
        size: of the archive, in bytes; known after `open`.
    """

    def __init__(self, store: Store, *, date_s: int) -> None:
        self.index = self.size = 0
        self._snapshots = store.snapshots
        self._date_s = date_s
        self._small_files = {segment_name(1): empty_segment()}
        if store.users is not None:  # else a node would need no login until it has the snapshot's
            self._small_files[users_file.FILE_NAME] = users_file.encode_users(store.users)
        outdated = msgspec.structs.replace(store.identity, is_outdated=True)
        self._small_files[identity.FILE_NAME] = identity.encode_identity(outdated)
        self._file: File | None = None
        self._unchecked: Iterator[bytes] = iter(())
        self._pieces: Iterator[bytes] = iter(())

    def open(self) -> None:
        """Opens the newest snapshot. It stays readable when a newer one replaces it."""
        stored, name, self._file = self._snapshots.open_newest()
        head = self._header(name, stored.size)
        tail = _padding(stored.size)
        for small_name, data in self._small_files.items():
            tail += self._header(small_name, len(data)) + data + _padding(len(data))
        tail += _END_OF_ARCHIVE
        self.index, self.size = stored.metadata.index, len(head) + stored.size + len(tail)
        self._unchecked = read_sections(self._file, name)
        self._pieces = _pieces(head, self._file, name, stored.size, tail)

    def check_more(self) -> bool:
        """Checks the next part of the snapshot; returns False when all of it is intact."""
        return bool(list(islice(self._unchecked, _SECTIONS_AT_A_TIME)))

    def read_more(self) -> bytes:
        """Returns the next piece of the archive; nothing at its end."""
        return next(self._pieces, b"")

    def close(self) -> None:
        """Closes the snapshot."""
        if self._file is not None:
            self._file.close()

    def _header(self, name: str, size: int) -> bytes:
        header = tarfile.TarInfo(name)
        header.size, header.mtime, header.mode = size, self._date_s, 0o600
        return header.tobuf()


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


def _pieces(head: bytes, file: File, name: str, size: int, tail: bytes) -> Iterator[bytes]:
    yield head
    for offset in range(0, size, PIECE_BYTES):
        length = min(PIECE_BYTES, size - offset)
        piece = file.read_at(offset, length)
        if len(piece) < length:
            raise CorruptionError(name, offset + len(piece), "the file ends too early")
        yield piece
    yield tail
