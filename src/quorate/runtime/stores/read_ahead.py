"""Reads an object for which each request is slow, so that small steps need few requests."""

from collections.abc import Callable

RANGE_BYTES = 8 * 1024 * 1024
"""How much is fetched at once, and kept."""


class ReadAhead:
    """A `Readable` for one thread.

    Args:
        size: of the object.
        beginning: its first bytes, as many as are known.
        fetch: returns exactly the bytes from its first argument up to its second.
    """

    def __init__(self, size: int, beginning: bytes, fetch: Callable[[int, int], bytes]) -> None:
        self.size = size
        self._fetch = fetch
        self._start = 0
        self._buffer = beginning

    def read_at(self, offset: int, length: int) -> bytes:
        pieces = []
        end = min(offset + length, self.size)
        while offset < end:
            if not self._start <= offset < self._start + len(self._buffer):
                self._buffer = b""  # freed before the next one is read
                self._buffer = self._fetch(offset, min(offset + RANGE_BYTES, self.size))
                self._start = offset
            piece = self._buffer[offset - self._start : end - self._start]
            pieces.append(piece)
            offset += len(piece)
        return b"".join(pieces)
