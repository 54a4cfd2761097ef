"""Measures how long a node waits for its disk."""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.node.monitoring.histogram import Histogram
from quorate.protocol.status import DiskStatus

SLOW_WRITE_US: Final = 100_000
SLOW_BYTES_PER_US: Final = 32
"""A write is allowed one more microsecond per this many bytes before it counts as slow."""
WINDOW_US: Final = 60_000_000
"""How long a slow write is remembered."""


class _SlowWrite(NamedTuple):
    ended_at: int
    duration_us: int
    writes_before: int


class DiskMeter:
    """The writes to the log of one node; there is one at a time.

    Attributes:
        durations: the durations of all writes.
        written_bytes: the total size of the entries written.
        measure_snapshot_wait_ms: set by a runtime that writes snapshots in the background.
    """

    def __init__(self) -> None:
        self.durations = Histogram()
        self.written_bytes = 0
        self.measure_snapshot_wait_ms: Callable[[], int] = int
        self._began_at: int | None = None
        self._size = 0
        self._slow: deque[_SlowWrite] = deque(maxlen=WINDOW_US // SLOW_WRITE_US)

    @property
    def write_began_at(self) -> int | None:
        """When the current write began; None if there is none. Any thread may read it."""
        return self._began_at

    def begin_write(self, size: int, now: int) -> None:
        """Records the beginning of a write with this number of bytes in its entries."""
        self._began_at, self._size = now, size
        self.written_bytes += size

    def end_write(self, now: int) -> int:
        """Records that the write is durable, and returns how many microseconds it took."""
        assert self._began_at is not None
        duration_us, self._began_at = now - self._began_at, None
        if duration_us > SLOW_WRITE_US + self._size // SLOW_BYTES_PER_US:
            self._slow.append(_SlowWrite(now, duration_us, self.durations.count))
        self.durations.add(duration_us)
        return duration_us

    def describe(self, free_bytes: int | None, now: int) -> DiskStatus:
        """Returns the status of the disk, given its free space."""
        slow = [write for write in self._slow if now < write.ended_at + WINDOW_US]
        return DiskStatus(
            free_bytes=free_bytes,
            log_wait_ms=0 if self._began_at is None else max(0, now - self._began_at) // 1000,
            log_wait_bytes=0 if self._began_at is None else self._size,
            snapshot_wait_ms=self.measure_snapshot_wait_ms(),
            slow_writes=len(slow),
            slow_ms=sum(write.duration_us for write in slow) // 1000,
            recent_writes=self.durations.count - slow[0].writes_before if slow else 0,
        )
