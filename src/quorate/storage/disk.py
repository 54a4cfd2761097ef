"""The interface between storage and a disk, which is one flat directory of files.

All implementations pass one conformance suite (`tests/storage/test_disk_conformance.py`). The main
ones are `quorate.runtime.files.disk.DirectoryDisk` for production and `MemoryDisk` for the
simulator.

What is durable:

- the bytes and the size of a file after its `sync()`. Until then each 512-byte sector that was
  written may be on the disk or not, in any combination;
- the names after `sync_directory()`. Until then each file that was created, renamed or removed may
  be found under its old name or its new one.

Every method raises `DiskFullError` if there is no space, `DirectoryAccessError` if the directory
must not be read or written, and `DiskFailedError` for any other error of the disk. After an error
the content of the file concerned is undefined, as after a crash.
"""

from contextlib import closing
from typing import Final, Protocol

SECTOR_SIZE: Final = 512
"""A disk writes an aligned block of this size atomically: entirely or not at all."""


class Readable(Protocol):
    """Bytes that can be read in any order: a file, a part of one, or an object in a bucket."""

    @property
    def size(self) -> int:
        """The size in bytes."""
        ...

    def read_at(self, offset: int, length: int) -> bytes:
        """Returns `length` bytes starting at `offset`, or fewer at the end of the data."""
        ...


class File(Readable, Protocol):
    """An open file."""

    def read_all(self) -> bytes:
        """The whole content."""
        ...

    def write_at(self, offset: int, data: bytes) -> None:
        """Writes all of `data` at `offset`. The file grows if necessary."""
        ...

    def truncate(self, size: int) -> None:
        """Cuts the file down to `size` bytes, which is at most its current size."""
        ...

    def preallocate(self, size: int, *, is_lazy: bool = False) -> None:
        """Extends the file to `size` bytes with zeros, and allocates disk space for them.

        With `is_lazy`, the zeros need not actually be written. The fsync after the first write to
        each block then takes longer.
        """
        ...

    def sync(self) -> None:
        """Makes the file's contents and size durable (fsync). Never retry after a failure."""
        ...

    def close(self) -> None:
        """Closes the file. This makes nothing durable."""
        ...


class Disk(Protocol):
    """A directory of files. A name is a plain file name, without any separator."""

    def location(self, name: str) -> str:
        """The file's name in messages to an operator; the directory's name if `name` is empty."""
        ...

    def names(self) -> list[str]:
        """The names of all files, sorted."""
        ...

    def create(self, name: str) -> File:
        """Creates an empty file; an error if the name is taken."""
        ...

    def open(self, name: str) -> File:
        """Opens an existing file; an error if there is none of that name."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Renames the file, atomically. It replaces a file that had the new name."""
        ...

    def remove(self, name: str) -> None:
        """Removes the file; an error if there is none of that name."""
        ...

    def sync_directory(self) -> None:
        """Makes the file names durable (a directory fsync). Never retry after a failure."""
        ...


def read_file(disk: Disk, name: str) -> bytes:
    """Returns the whole content of a file."""
    file = disk.open(name)
    try:
        return file.read_all()
    finally:
        file.close()


def replace_file(disk: Disk, name: str, data: bytes) -> None:
    """Writes a small file durably. After a crash it has all of the old data or all of the new."""
    temporary = f"{name}.new"
    if temporary in disk.names():  # a crash left it
        disk.remove(temporary)
    with closing(disk.create(temporary)) as file:
        file.write_at(0, data)
        file.sync()
    disk.rename(temporary, name)
    disk.sync_directory()
