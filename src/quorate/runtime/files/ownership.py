"""Creates the files of data directories and archives so that `sudo` cannot lock a node out.

Whatever root creates gets the owner and group of the directory that contains it. If that directory
is shared with its group, as a Kubernetes volume is, the group may write too.

The directory's owner can replace any name in it with a symbolic link. So only newly created files
change owner, through their descriptors, and the owner is read from the open directory.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path

DATA_DIRECTORY_MODE = 0o750


def create_file(path: Path, flags: int, mode: int = 0o640) -> int:
    """Creates a file that must not exist yet, and returns its descriptor."""
    with _open_directory(path.parent) as parent:
        descriptor = os.open(path.name, flags | os.O_CREAT | os.O_EXCL, mode, dir_fd=parent)
        _inherit(descriptor, parent)
    return descriptor


def ensure_directory(path: Path, mode: int = 0o777) -> None:
    """Durably creates a directory and its parents, unless they exist."""
    if path.is_dir():
        return
    if path.is_symlink():  # for example, to a volume that is not mounted
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(path))
    ensure_directory(path.absolute().parent, mode)
    # Either another process created it first, or the path is a file and using it will fail.
    with _open_directory(path.parent) as parent, contextlib.suppress(FileExistsError):
        os.mkdir(path.name, mode, dir_fd=parent)
        with _open_directory(path.name, os.O_NOFOLLOW, parent) as created:
            _inherit(created, parent)
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Makes the names in a directory durable, if its file system supports that."""
    with _open_directory(path) as descriptor:
        try:
            os.fsync(descriptor)
        except OSError as error:
            if error.errno != errno.EINVAL:  # SMB and some others cannot fsync a directory
                raise


@contextlib.contextmanager
def _open_directory(path: Path | str, flags: int = 0, parent: int | None = None) -> Iterator[int]:
    """Yields a descriptor of a directory."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | flags, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def acts_for_others(directory: int) -> bool:
    """Whether this process is root, and the open directory is another user's or a group's."""
    return os.geteuid() == 0 and ((found := os.fstat(directory)).st_uid != 0 or _is_shared(found))


def _is_shared(directory: os.stat_result) -> bool:
    return directory.st_mode & (stat.S_IWGRP | stat.S_ISVTX) == stat.S_IWGRP  # unlike /tmp


def _inherit(descriptor: int, parent: int) -> None:
    # Root lacks this right in some containers and on NFS. A node then names the file's owner.
    with contextlib.suppress(OSError):
        if not acts_for_others(parent):
            return
        above = os.fstat(parent)
        if _is_shared(above):
            mode = stat.S_IMODE(os.fstat(descriptor).st_mode)
            os.fchmod(descriptor, mode | (mode & stat.S_IRWXU) >> 3)
        os.fchown(descriptor, above.st_uid, above.st_gid)
