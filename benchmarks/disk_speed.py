"""Measures what the disk itself can write, as an upper bound for `benchmarks.scaling`.

Like Quorate's log, each file is filled with zeros first, then written in order and synced with
`fdatasync`. The time for the zeros is not counted.
"""

import multiprocessing
import os
import tempfile
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

FILE_BYTES = 64 * 1024 * 1024
_ZEROS_BYTES = 64 * 1024
_START_TIMEOUT_S = 60.0


def values_per_second(
    directory: Path, *, value_bytes: int, values_per_sync: int, processes: int, seconds: float
) -> float:
    """Returns the mean rate of one process, while all write to files of their own."""
    directory.mkdir(parents=True, exist_ok=True)
    with multiprocessing.Manager() as manager, ProcessPoolExecutor(processes) as pool:
        start = manager.Barrier(processes)
        rates = [
            pool.submit(_syncs_per_second, directory, value_bytes * values_per_sync, seconds, start)
            for _ in range(processes)
        ]
        return sum(rate.result() for rate in rates) * values_per_sync / processes


def _syncs_per_second(
    directory: Path, size: int, seconds: float, start: threading.Barrier
) -> float:
    data = os.urandom(size)
    with tempfile.TemporaryFile(dir=directory) as file:
        descriptor = file.fileno()
        os.posix_fallocate(descriptor, 0, FILE_BYTES)
        for offset in range(0, FILE_BYTES, _ZEROS_BYTES):
            os.pwrite(descriptor, bytes(_ZEROS_BYTES), offset)
        os.fsync(descriptor)
        start.wait(_START_TIMEOUT_S)
        began, syncs = time.perf_counter(), 0
        while (elapsed := time.perf_counter() - began) < seconds:
            os.pwrite(descriptor, data, syncs % (FILE_BYTES // size) * size)
            os.fdatasync(descriptor)
            syncs += 1
        return syncs / elapsed
