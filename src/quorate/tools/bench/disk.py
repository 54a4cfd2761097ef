"""Measures a disk as the log uses it: a file of zeros is overwritten in order, and synced."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.disk import DirectoryFile
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE
from quorate.tools.bench.latencies import Latencies, Percentiles


class SyncSpeed(msgspec.Struct, frozen=True):
    """How quickly writes of one size become durable, one after the other."""

    write_bytes: int
    syncs_per_second: float
    bytes_per_second: int
    latency_ms: Percentiles


@contextlib.contextmanager
def blank_segment(directory: Path, size: int = DEFAULT_SEGMENT_SIZE) -> Iterator[DirectoryFile]:
    """Makes a segment of zeros. It has no name, so nothing is left however the process ends.

    Raises:
        OSError: no file can be made there.
        StorageError: the file cannot be written.
    """
    with tempfile.TemporaryFile(dir=directory) as nameless:
        file = DirectoryFile(nameless.fileno(), str(directory))
        file.preallocate(size)
        file.sync()
        yield file


def measure_syncs(file: DirectoryFile, *, write_bytes: int, seconds: float) -> SyncSpeed:
    """Writes and syncs for this time, and at least once."""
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
