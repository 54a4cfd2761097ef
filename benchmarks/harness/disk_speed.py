"""`quorate bench --disk` in several processes at once: an upper bound for `benchmarks.scaling`."""

import multiprocessing
import threading
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from quorate.tools.bench.disk import blank_segment, measure_syncs

FILE_BYTES = 64 * 1024 * 1024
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
    with blank_segment(directory, FILE_BYTES) as file:
        start.wait(_START_TIMEOUT_S)
        return measure_syncs(file, write_bytes=size, seconds=seconds).syncs_per_second
