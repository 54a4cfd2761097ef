"""A queue of bytes in temporary files, from the thread that receives to the one that applies."""

import os
import tempfile
import threading
from collections import deque
from pathlib import Path
from typing import IO

from quorate.tools.importing.reports import ImportFailedError

SEGMENT_BYTES = 64 * 1024 * 1024
"""A file that has been read is closed, which frees its disk space."""


def spool_is_full(limit: int) -> ImportFailedError:
    return ImportFailedError(
        f"more than {limit:,} bytes of the source wait for the cluster: raise --spool-limit, or "
        "import while the source has fewer writes"
    )


class ChangeSpool:
    """The files have no names, so no other user can open them and they vanish with the process.

    Args:
        directory: where the files are created.
        limit: the most bytes that may wait.
    """

    def __init__(self, directory: Path, limit: int) -> None:
        self._directory = directory
        self._limit = limit
        self._changed = threading.Condition()
        self._segments: deque[IO[bytes]] = deque()
        self._written = self._read = 0

    def close(self) -> None:
        while self._segments:
            self._segments.pop().close()

    def write(self, data: bytes) -> None:
        """Appends bytes. Raises `ImportFailedError` at the limit, `OSError` for the disk."""
        with self._changed:
            if self._written + len(data) - self._read > self._limit:
                raise spool_is_full(self._limit)
            rest = memoryview(data)
            while rest:
                position = self._written % SEGMENT_BYTES
                if position == 0:
                    self._segments.append(tempfile.TemporaryFile(dir=self._directory))  # noqa: SIM115
                descriptor = self._segments[-1].fileno()
                count = os.pwrite(descriptor, rest[: SEGMENT_BYTES - position], position)
                self._written += count
                rest = rest[count:]
            self._changed.notify()

    def read(self, most: int, timeout_s: float) -> bytes:
        """Removes and returns the next bytes; empty if none arrive in time."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._read < self._written, timeout_s):
                return b""
            data = os.pread(self._segments[0].fileno(), most, self._read % SEGMENT_BYTES)
            self._read += len(data)
            if self._read % SEGMENT_BYTES == 0:
                self._segments.popleft().close()
            return data
