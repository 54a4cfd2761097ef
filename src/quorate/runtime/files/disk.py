"""Implements the storage layer's `Disk` interface on a real directory, locked by one process.

macOS is supported for development. It has neither fdatasync nor posix_fallocate, and needs
`F_FULLFSYNC` to flush the drive itself.
"""

import contextlib
import errno
import fcntl
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from quorate.runtime.files.ownership import (
    DATA_DIRECTORY_MODE,
    acts_for_others,
    create_file,
    ensure_directory,
)
from quorate.runtime.files.system_errors import advice_on, cause_of
from quorate.storage.errors import (
    DirectoryAccessError,
    DirectoryInUseError,
    DiskFailedError,
    DiskFullError,
    NoDataError,
    StorageError,
)
from quorate.storage.identity import has_identity

LOCK_NAME: Final = ".lock"
"""An empty file that only carries a lock. `DirectoryDisk.names` omits it, so nothing moves it."""

_ZEROS: Final = bytes(128 * 1024)
"""The zeros written by one call during preallocation.

Linux caches each such write as a unit, and every later write or fsync visits all blocks of the
unit. With 1 MiB, a small log write takes 25% more CPU time.
"""
_CANNOT_ALLOCATE: Final = {errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS}
"""Errors that mean the file system cannot preallocate. Writing zeros still works."""

if sys.platform == "darwin":

    def _sync(descriptor: int) -> None:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)

    _sync_data = _sync

    def _allocate(descriptor: int, offset: int, length: int) -> bool:  # noqa: ARG001 - as below
        """Does nothing. The caller allocates the space by writing zeros."""
        return False
else:
    _sync = os.fsync
    _sync_data = os.fdatasync

    def _allocate(descriptor: int, offset: int, length: int) -> bool:
        """Allocates the space, contiguously if possible. Returns False if unsupported."""
        try:
            os.posix_fallocate(descriptor, offset, length)
        except OSError as error:
            if error.errno not in _CANNOT_ALLOCATE:
                raise
            return False
        return True


class DirectoryFile:
    """A `File` of a `DirectoryDisk`."""

    def __init__(self, descriptor: int, path: str) -> None:
        self._descriptor = descriptor
        self._path = path
        self._is_truncated = False

    @property
    def size(self) -> int:
        return os.fstat(self._descriptor).st_size

    def read_all(self) -> bytes:
        return self.read_at(0, self.size)

    def read_at(self, offset: int, length: int) -> bytes:
        chunks: list[bytes] = []
        end = offset + length
        with _translated(self._path, "read"):
            while offset < end:
                chunk = os.pread(self._descriptor, end - offset, offset)
                if not chunk:
                    break
                chunks.append(chunk)
                offset += len(chunk)
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)

    def write_at(self, offset: int, data: bytes) -> None:
        try:  # here and in `sync`, `_translated` would take 6% of a leader's time
            written = os.pwrite(self._descriptor, data, offset)
            while written < len(data):
                written += os.pwrite(self._descriptor, data[written:], offset + written)
        except OSError as error:
            raise _storage_error(error, self._path, "write to") from error

    def truncate(self, size: int) -> None:
        assert size <= self.size
        with _translated(self._path, "truncate"):
            os.ftruncate(self._descriptor, size)
        self._is_truncated = True

    def preallocate(self, size: int, *, is_lazy: bool = False) -> None:
        offset = self.size
        if offset >= size:
            return
        with _translated(self._path, "preallocate"):
            is_allocated = _allocate(self._descriptor, offset, size - offset)
        if is_allocated and is_lazy:
            return
        # The first write to an allocated block updates the file's metadata, which is the cost that
        # preallocation is meant to avoid. So write zeros now.
        while offset < size:
            self.write_at(offset, _ZEROS[: size - offset])
            offset += len(_ZEROS)

    def sync(self) -> None:
        try:
            if self._is_truncated:
                # POSIX lets fdatasync skip metadata that is not needed for reading, such as a
                # reduced file size.
                _sync(self._descriptor)
            else:
                _sync_data(self._descriptor)
        except OSError as error:
            raise _storage_error(error, self._path, "sync") from error
        self._is_truncated = False

    def close(self) -> None:
        os.close(self._descriptor)


class DirectoryDisk:
    """A `Disk` in a directory, which is locked until `close`.

    It holds two locks (flock), which end with the process, however that ends. The lock on the
    directory is the only one that release 0.7.0 takes, but a network file system grants it to each
    machine. The lock on the file `LOCK_NAME` also excludes other machines.

    Args:
        create: creates the directory and its parents if it does not exist.
        is_read_only: opens files only for reading, so that they need not be writable.

    Raises:
        DirectoryInUseError: another process, or another part of this one, has it open.
        NoDataError: it does not exist.
        DirectoryAccessError: it is not a directory, or this user may not use it.
    """

    def __init__(
        self, path: str | os.PathLike[str], *, create: bool = False, is_read_only: bool = False
    ) -> None:
        self._open_flags = os.O_RDONLY if is_read_only else os.O_RDWR
        self._path = Path(path).absolute()
        try:
            if create:
                ensure_directory(self._path, DATA_DIRECTORY_MODE)
            self._descriptor = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError as error:
            raise NoDataError(self.location(""), "does not exist") from error
        except OSError as error:
            raise _storage_error(error, self.location(""), "use") from error
        with contextlib.ExitStack() as locks:
            locks.callback(os.close, self._descriptor)
            self._lock(self._descriptor, fcntl.LOCK_EX)
            if (file := self._open_lock_file(create=create, is_read_only=is_read_only)) is not None:
                locks.callback(os.close, file)
                # NFS grants an exclusive lock only on a file that is open for writing.
                self._lock(file, fcntl.LOCK_SH if is_read_only else fcntl.LOCK_EX)
            self._locks = locks.pop_all()

    def _open_lock_file(self, *, create: bool, is_read_only: bool) -> int | None:
        """Returns None if there is no such file. Adds none to a directory that is not a node's."""
        path = self._path / LOCK_NAME
        with _translated(str(path), "open"):
            if not is_read_only and (create or has_identity(self)):
                with contextlib.suppress(FileExistsError):
                    return create_file(path, os.O_RDWR)
            with contextlib.suppress(FileNotFoundError):
                return os.open(path, os.O_RDONLY if is_read_only else os.O_RDWR | os.O_NOFOLLOW)
        return None

    def _lock(self, descriptor: int, kind: int) -> None:
        try:
            fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise DirectoryInUseError(self.location("")) from error
        except OSError as error:
            refused = OSError(errno.ENOLCK, error.strerror)
            raise DirectoryAccessError(
                self.location(""), "lock", cause_of(error), advice_on(refused) or ""
            ) from error

    def close(self) -> None:
        """Unlocks the directory. Close its files first."""
        self._locks.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exception_type: type[BaseException] | None,
        exception: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def location(self, name: str) -> str:
        return str(self._path / name)

    def names(self) -> list[str]:
        with _translated(self.location(""), "list"):
            return sorted(path.name for path in self._path.iterdir() if path.name != LOCK_NAME)

    def create(self, name: str) -> DirectoryFile:
        location = self.location(name)
        with _translated(location, "create"):
            return DirectoryFile(create_file(Path(location), os.O_RDWR), location)

    def open(self, name: str) -> DirectoryFile:
        location, flags = self.location(name), self._open_flags
        with _translated(location, "open"):
            if flags == os.O_RDWR and acts_for_others(self._descriptor):
                # Through a link, root would change another file, or copy it for the owner to read.
                flags |= os.O_NOFOLLOW
                if Path(location).is_symlink():
                    advice = "Run this as the node's user: root follows no links in its directory"
                    raise DirectoryAccessError(location, "open", "it is a symbolic link", advice)
            return DirectoryFile(os.open(location, flags), location)

    def rename(self, old: str, new: str) -> None:
        with _translated(self.location(old), "rename"):
            (self._path / old).rename(self._path / new)

    def remove(self, name: str) -> None:
        with _translated(self.location(name), "remove"):
            (self._path / name).unlink()

    def sync_directory(self) -> None:
        with _translated(self.location(""), "sync"):
            os.fsync(self._descriptor)


@contextlib.contextmanager
def _translated(location: str, action: str) -> Iterator[None]:
    """Turns an `OSError` into the matching `StorageError`."""
    try:
        yield
    except OSError as error:
        translated = _storage_error(error, location, action)
        translated.__cause__ = error  # compiled code ignores the `from` of `raise`
        raise translated from error


def _storage_error(error: OSError, location: str, action: str) -> StorageError:
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return DiskFullError(location, action, is_quota=error.errno == errno.EDQUOT)
    advice = advice_on(error)
    if advice is not None:
        return DirectoryAccessError(location, action, cause_of(error), advice)
    return DiskFailedError(location, action, cause_of(error))
