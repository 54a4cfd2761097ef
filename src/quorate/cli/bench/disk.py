"""Measures a disk's fsync latency and throughput.

Like the write-ahead log, the benchmark sequentially overwrites a zero-filled file, and calls fsync
after each write.
"""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from quorate.cli.bench.latencies import Latencies, Percentiles
from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.disk import DirectoryFile
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE


class SyncSpeed(msgspec.Struct, frozen=True):
    """The throughput and latency of sequential durable writes of one size."""

    write_bytes: int
    syncs_per_second: float
    bytes_per_second: int
    latency_ms: Percentiles


@contextlib.contextmanager
def blank_segment(directory: Path, size: int = DEFAULT_SEGMENT_SIZE) -> Iterator[DirectoryFile]:
    """Creates a zero-filled segment. The file is unnamed, so even a crash leaves nothing behind.

    Raises:
        OSError: no file can be created in the directory.
        StorageError: the file cannot be written.
    """
    with tempfile.TemporaryFile(dir=directory) as nameless:
        file = DirectoryFile(nameless.fileno(), str(directory))
        file.preallocate(size)
        file.sync()
        yield file


def measure_syncs(file: DirectoryFile, *, write_bytes: int, seconds: float) -> SyncSpeed:
    """Repeats a write and an fsync for `seconds`, and at least once."""
    data = os.urandom(write_bytes)  # some disks compress
    slots = file.size // write_bytes
    latencies = Latencies()
    syncs = 0
    begun_us = now_us = monotonic_us()
    while now_us - begun_us < seconds * 1e6:
        file.write_at(syncs % slots * write_bytes, data)
        file.sync()
        before_us, now_us = now_us, monotonic_us()
        latencies.add(now_us - before_us)
        syncs += 1
    rate = syncs * 1e6 / (now_us - begun_us)
    percentiles = latencies.percentiles()
    assert percentiles is not None
    return SyncSpeed(write_bytes, round(rate, 1), round(rate * write_bytes), percentiles)
