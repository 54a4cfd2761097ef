"""The file operations that `backups` needs for a download, and their results.

The node does no I/O, so the driver runs these operations in a thread, in order. Each result carries
the number of its backup, because that backup may have ended by the time the result arrives.
"""

import msgspec

from quorate.storage.backup import Backup
from quorate.storage.store import Store

PIECE_BYTES = 64 * 1024
"""The size of each reply to `READ` except the last. It is part of the protocol."""
TAKING, CHECKING, READY = b"taking", b"checking", b"ready"
"""The stages that `PROGRESS` reports."""


class OpenBackup(msgspec.Struct, frozen=True):
    """Opens the newest snapshot for a backup. `BackupOpened` or `BackupFailed` follows."""

    number: int


class CheckBackup(msgspec.Struct, frozen=True):
    """Checks the next part of that snapshot. `BackupChecked` or `BackupFailed` follows."""

    number: int


class ReadBackup(msgspec.Struct, frozen=True):
    """Reads bytes of the backup. `BackupRead` or `BackupFailed` follows."""

    number: int
    offset: int
    length: int


class CloseBackup(msgspec.Struct, frozen=True):
    """Closes the snapshot. `BackupClosed` or `BackupFailed` follows."""

    number: int


class BackupOpened(msgspec.Struct, frozen=True):
    """The backup covers the log up to `index`, and has `size` bytes."""

    number: int
    index: int
    size: int


class BackupChecked(msgspec.Struct, frozen=True):
    """Another `size` bytes are intact. A size of 0 means that the whole snapshot is intact."""

    number: int
    size: int


class BackupRead(msgspec.Struct, frozen=True):
    """The bytes that were requested; fewer only at the end of the backup."""

    number: int
    data: bytes


class BackupClosed(msgspec.Struct, frozen=True):
    """The snapshot is closed."""

    number: int


class BackupFailed(msgspec.Struct, frozen=True):
    """The snapshot cannot be read."""

    number: int


BackupTask = OpenBackup | CheckBackup | ReadBackup | CloseBackup
BackupResult = BackupOpened | BackupChecked | BackupRead | BackupClosed | BackupFailed


class BackupTaskRunner:
    """Runs backup operations on a store's files. Only one thread may use an instance."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._backup: Backup | None = None

    def do(self, task: BackupTask, *, date_s: int) -> BackupResult:
        """Runs an operation; `date_s` is the current Unix time in seconds.

        Raises:
            StorageError: the snapshot cannot be read. The caller then reports `BackupFailed`.
        """
        match task:
            case OpenBackup():
                self._backup = Backup(self._store, date_s=date_s)
                return BackupOpened(task.number, self._backup.index, self._backup.size)
            case CheckBackup():
                assert self._backup is not None
                return BackupChecked(task.number, self._backup.check_more())
            case ReadBackup():
                assert self._backup is not None
                return BackupRead(task.number, self._backup.read_at(task.offset, task.length))
            case CloseBackup():
                self.close()
                return BackupClosed(task.number)

    def close(self) -> None:
        """Closes the snapshot, if one is open."""
        backup, self._backup = self._backup, None
        if backup is not None:
            backup.close()
