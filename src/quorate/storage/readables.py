"""Random-access readers (`Readable`) for bytes in memory and for a part of a file.

`ReadingStream` wraps any `Readable` as a Python file object.
"""

import io

from quorate.storage.disk import Readable


class ReadableBytes:
    """Bytes in memory."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.size = len(data)

    def read_at(self, offset: int, length: int) -> bytes:
        return self._data[offset : offset + length]


class ReadablePart:
    """`size` bytes of a file, from `start` on."""

    def __init__(self, whole: Readable, *, start: int, size: int) -> None:
        self._whole = whole
        self._start = start
        self.size = size

    def read_at(self, offset: int, length: int) -> bytes:
        return self._whole.read_at(self._start + offset, max(0, min(length, self.size - offset)))


class ReadingStream(io.RawIOBase):
    """A `Readable` as a Python file object, for libraries that take one."""

    def __init__(self, content: Readable) -> None:
        self._content = content
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        self._position = offset + (0, self._position, self._content.size)[whence]
        return self._position

    def read(self, size: int = -1, /) -> bytes:
        rest = max(0, self._content.size - self._position)
        data = self._content.read_at(self._position, rest if size < 0 else min(size, rest))
        self._position += len(data)
        return data
