"""Writes a command's output file under a temporary name until it is complete and durable.

Write the file inside `interrupted_by_signals`, so that a command stopped by a signal still removes
its unfinished file.
"""

import asyncio
import contextlib
import errno
import os
import signal
import stat
import tempfile
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from types import FrameType
from typing import BinaryIO

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.runtime.files.local_file import LocalFile
from quorate.runtime.files.ownership import sync_directory
from quorate.runtime.files.system_errors import explained

_NO_LINKS = {errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS}
"""The errors of file systems without hard links."""


class OutputFile:
    """A temporary file in the destination directory, readable only by its owner.

    `path` is a file or an existing directory. All methods raise `CommandFailure` on a write error.
    """

    def __init__(self, path: Path, *, may_replace: bool) -> None:
        self._given = path
        self._may_replace = may_replace
        self._size = 0
        with self._explained_errors():
            self._is_directory = path.is_dir()
            if not self._is_directory:
                _check_file(path, may_replace=may_replace)
            self._target = Path(os.path.realpath(path))  # keeps a symbolic link valid
            self._directory = self._target if self._is_directory else self._target.parent
            self._descriptor, name = tempfile.mkstemp(".part", ".quorate-backup-", self._directory)
        self._temporary = Path(name)

    def clear(self) -> None:
        with self._explained_errors():
            os.ftruncate(self._descriptor, 0)
        self._size = 0

    def append(self, data: bytes) -> None:
        with self._explained_errors():
            while data:
                written = os.pwrite(self._descriptor, data, self._size)
                self._size += written
                data = data[written:]

    @contextlib.contextmanager
    def reading(self) -> Iterator[LocalFile]:
        """Lets the caller read what was written."""
        with self._explained_errors():
            yield LocalFile(self._descriptor)

    def publish(self, name_in_directory: str = "") -> Path:
        """Makes the file durable under its final name, and returns its path.

        If the destination is a directory, the file is called `name_in_directory`. A number is
        added if that name is taken.
        """
        with self._explained_errors():
            os.fsync(self._descriptor)
            path = self._given
            if self._is_directory:
                path /= self._rename_in_directory(Path(name_in_directory))
            elif self._may_replace:
                self._temporary.replace(self._target)
            elif not self._rename_if_free(self._target):
                raise _exists(path)
            _sync_directory(self._directory)
        return path

    def close(self) -> None:
        """Removes the file, unless it was published."""
        with self._explained_errors():
            try:
                os.close(self._descriptor)
            finally:
                self._temporary.unlink(missing_ok=True)

    def _rename_in_directory(self, wanted: Path) -> Path:
        names = (wanted if n == 1 else wanted.with_stem(f"{wanted.stem}-{n}") for n in count(1))
        return next(name for name in names if self._rename_if_free(self._directory / name))

    def _rename_if_free(self, path: Path) -> bool:
        """Renames the file unless the name is taken. A hard link checks that atomically."""
        try:
            path.hardlink_to(self._temporary)
        except FileExistsError:
            return False
        except OSError as error:
            if error.errno not in _NO_LINKS:
                raise
            if os.path.lexists(path):
                return False
            self._temporary.rename(path)
        else:
            self._temporary.unlink()
        return True

    @contextlib.contextmanager
    def _explained_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise CommandFailure(f"cannot write {self._given}: {explained(error)}") from error


def hide_from_other_users(stream: BinaryIO) -> None:
    """Protects the data in a file that the shell has created with its usual umask."""
    with contextlib.suppress(OSError):  # the file may belong to another user
        mode = os.fstat(stream.fileno()).st_mode
        if stat.S_ISREG(mode):
            os.fchmod(stream.fileno(), stat.S_IMODE(mode) & ~stat.S_IRWXO)


@contextlib.contextmanager
def interrupted_by_signals() -> Iterator[None]:
    """Lets SIGTERM and SIGHUP act as Ctrl-C, unless they are ignored, as under `nohup`."""
    numbers = [n for n in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(n) != signal.SIG_IGN]
    handlers = {number: signal.signal(number, _interrupt) for number in numbers}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Raises `KeyboardInterrupt`; in an event loop, between two callbacks.

    An exception inside the loop's own code can lose a task's wakeup. `asyncio.run` would then wait
    for that task for ever.
    """
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        raise KeyboardInterrupt from None
    loop.call_soon_threadsafe(signal.default_int_handler, number, frame)


def _check_file(path: Path, *, may_replace: bool) -> None:
    if not path.exists():
        if not path.parent.exists():
            raise CommandFailure(
                f"there is no directory {path.parent}: create it, or correct the path"
            )
    elif not path.is_file():
        message = f"{path} is a device or a pipe, where no backup can be checked: give a file"
        raise CommandFailure(message, ExitStatus.USAGE)
    elif not may_replace:
        raise _exists(path)


def _exists(path: Path) -> CommandFailure:
    return CommandFailure(f"{path} exists: give another name, or --force to replace it")


def _sync_directory(directory: Path) -> None:
    try:
        sync_directory(directory)
    except PermissionError:  # this user may write to the directory, but not read it
        os.sync()
