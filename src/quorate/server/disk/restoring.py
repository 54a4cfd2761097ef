"""The sans-I/O steps of restoring a snapshot, for the server and for the simulator.

A restore alternates between the disk and the node, so that neither is busy for long:

1. `Restorer.begin` returns a `SectionReader`, and abandons the previous one.
2. `SectionReader.read` runs where it may block. It opens the newest snapshot the first time, and
   reads a batch of sections each time after that.
3. `Restorer.deliver` passes the batch on, normally to `restore_sections`. If there is more to read,
   step 2 follows as soon as `Restorer.pause_us` is 0.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from quorate.codec.errors import DecodeError
from quorate.raft.ready import ReceivedChunk
from quorate.replica.replica import Replica
from quorate.storage.snapshots import Snapshots

SECTIONS_AT_A_TIME = 8
"""How many snapshot sections are read and restored together. Each is about 64 KiB."""
BYTES_AT_A_TIME = 1024 * 1024
"""A batch ends at this size, because a section with a large value is as large as that value."""
RESTORE_PAUSE_US = 500_000
"""A restore pauses for this long after each piece of a snapshot that is going to replace it."""


class SectionReader:
    """Reads the newest snapshot, in batches of up to `max_sections`."""

    def __init__(self, max_sections: int) -> None:
        self._max_sections = max_sections
        self._sections: Iterator[bytes] | None = None

    def read(self, files: Snapshots) -> list[bytes] | None:
        """Returns the next batch, which is empty at the end; None if it only opened the file."""
        if self._sections is None:
            self._sections = files.sections()
            return None
        batch: list[bytes] = []
        for section in islice(self._sections, self._max_sections):
            batch.append(section)
            if sum(map(len, batch)) >= BYTES_AT_A_TIME:
                break
        return batch


class Restorer:
    """Decides which of a node's restores continues, and when. Times are in microseconds."""

    def __init__(self, max_sections: int = SECTIONS_AT_A_TIME) -> None:
        self._max_sections = max_sections
        self._reader: SectionReader | None = None
        self._paused_until = 0

    def begin(self) -> SectionReader:
        """Starts a restore. An earlier one that is still under way stops."""
        self._reader = SectionReader(self._max_sections)
        return self._reader

    def stop(self) -> None:
        self._reader = None

    def is_current(self, reader: SectionReader) -> bool:
        return reader is self._reader

    def chunk_written(self, chunk: ReceivedChunk, next_offset: int, now: int) -> None:
        """Pauses the restore while a newer snapshot is arriving from the leader."""
        is_arriving = 0 < next_offset < chunk.request.size
        self._paused_until = now + RESTORE_PAUSE_US if is_arriving else 0

    def pause_us(self, now: int) -> int:
        """Returns how long to wait before asking again; 0 if the next batch may be read."""
        return max(0, self._paused_until - now)

    def deliver(
        self,
        reader: SectionReader,
        batch: list[bytes] | None,
        restore: Callable[[list[bytes]], bool],
    ) -> bool:
        """Passes a result of `read` to `restore`; returns whether the reader has to read again."""
        return self.is_current(reader) and (batch is None or restore(batch))


def restore_sections(replica: Replica[Any, Any], batch: list[bytes], now: int) -> bool:
    """Restores a batch of sections, which is empty at the end; returns whether to read more.

    Raises:
        DecodeError: the snapshot lacks its last sections.
    """
    if replica.is_restore_superseded:
        return False
    for section in batch:
        replica.restore(section, now)
    if not batch and replica.is_restoring:
        raise DecodeError("the snapshot ends too early")
    return bool(batch)
