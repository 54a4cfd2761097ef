"""Finds the folder for temporary files, which a container with a read-only root may lack."""

import os
import tempfile
from pathlib import Path


class TemporaryFolderError(OSError):
    """No temporary folder can be written; the message says what to do."""


def temporary_folder() -> Path:
    """Returns the first writable one of `TMPDIR`, the system's folders and the current folder.

    Raises:
        TemporaryFolderError: there is none.
    """
    try:
        return Path(tempfile.gettempdir())
    except FileNotFoundError:
        usual = os.environ.get("TMPDIR") or "/tmp"  # noqa: S108 - only named
        raise TemporaryFolderError(
            f"cannot write temporary files in {usual}: set TMPDIR to a folder that can be written"
        ) from None
