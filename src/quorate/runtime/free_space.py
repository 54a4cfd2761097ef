"""How much space the file system of a directory has left."""

import shutil


def free_bytes(directory: str) -> int | None:
    """Returns the space that a process without privileges may use; None if that is not known."""
    try:
        return shutil.disk_usage(directory).free
    except OSError:
        return None
