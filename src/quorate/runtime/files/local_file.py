"""A file outside a data directory, opened for reading only."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path


class LocalFile:
    """A `Readable`. Its methods raise `OSError`."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.size = os.fstat(descriptor).st_size

    def read_at(self, offset: int, length: int) -> bytes:
        chunks = []
        end = min(offset + length, self.size)
        while offset < end and (chunk := os.pread(self._descriptor, end - offset, offset)):
            chunks.append(chunk)
            offset += len(chunk)
        return b"".join(chunks)


@contextlib.contextmanager
def open_local_file(path: Path) -> Iterator[LocalFile]:
    """Opens a file, or raises `OSError`."""
    with path.open("rb", buffering=0) as file:
        yield LocalFile(file.fileno())
