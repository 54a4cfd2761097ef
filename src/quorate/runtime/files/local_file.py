"""A file outside a data directory, opened for reading only."""

import os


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
