"""Finds and creates the directories that commands write to, and measures their free space."""

import os
import shutil
import tempfile
import threading
import weakref
from collections.abc import Callable
from pathlib import Path

from quorate.runtime.files.ownership import ensure_directory

FREE_SPACE_PERIOD_S = 1.0


def make_ignored_directory(path: Path) -> None:
    """Creates a directory that Git ignores. An existing one may be a project, so is left alone."""
    if not path.is_dir():
        ensure_directory(path)
        (path / ".gitignore").write_text("*\n")


class TemporaryDirectoryError(OSError):
    """There is no writable temporary directory. The message says what to do."""


def temporary_directory() -> Path:
    """Returns the first writable directory: `TMPDIR`, a system default or the working directory.

    Raises:
        TemporaryDirectoryError: none is writable, as in some containers with a read-only root.
    """
    try:
        return Path(tempfile.gettempdir())
    except FileNotFoundError:
        usual = os.environ.get("TMPDIR") or "/tmp"  # noqa: S108 - only named
        raise TemporaryDirectoryError(
            f"cannot write temporary files in {usual}: set TMPDIR to a writable directory"
        ) from None


def free_bytes(directory: str) -> int | None:
    """Returns the space that a process without privileges may use; None if that is not known."""
    try:
        return shutil.disk_usage(directory).free
    except OSError:
        return None


class FreeSpace:
    """Measures free space in a thread, so that a hung network mount cannot block the node."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._bytes = free_bytes(directory)
        measure = weakref.WeakMethod(self._measure)  # the thread ends when this object is gone
        threading.Thread(target=_repeat, args=(measure,), name="free-space", daemon=True).start()

    def read(self) -> int | None:
        """Returns the last measurement."""
        return self._bytes

    def _measure(self) -> None:
        self._bytes = free_bytes(self._directory)


def _repeat(reference: weakref.WeakMethod[Callable[[], None]]) -> None:
    while (work := reference()) is not None:
        work()
        del work
        threading.Event().wait(FREE_SPACE_PERIOD_S)  # `time.sleep` fails under libfaketime
