"""The option `--fsync-delay-ms`, which makes a local disk as slow as a cloud disk for all systems.

The kernel holds each `fsync` and `fdatasync` for that time, and then executes it (`slow_disk.c`).
This needs Linux 5.19, but no privileges. The disk's bandwidth does not change, and concurrent
fsyncs do not wait for each other. Each fsync costs a few more context switches.
"""

import argparse
import ctypes
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.harness.systems.load import BUILD, compile_c

_MEASURED_FSYNCS = 50


def add_disk_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--fsync-delay-ms",
        type=float,
        default=0,
        metavar="MS",
        help="lengthen each fsync of every system; a cloud disk takes 1 to 2 ms",
    )


def slow_down_disk(delay_ms: float) -> str:
    """Delays the fsyncs of this thread, and of the threads and processes that it starts later.

    That cannot be undone. Returns a sentence about the resulting disk, for the results.
    """
    if delay_ms < 0:
        sys.exit("--fsync-delay-ms cannot be negative")
    if delay_ms:
        source = Path(__file__).with_suffix(".c")
        library = ctypes.CDLL(compile_c("slow_disk.so", "-shared", "-fPIC", "-pthread", source))
        if error := library.delay_fsyncs(ctypes.c_long(round(delay_ms * 1000))):
            sys.exit(f"--fsync-delay-ms needs seccomp's notifications: {os.strerror(error)}")
    added = f", with a delay of {delay_ms:g} ms" if delay_ms else ""
    return f"The median fsync takes {_measure_fsync_ms():.2f} ms{added}."


def _measure_fsync_ms() -> float:
    BUILD.mkdir(exist_ok=True)
    times_ms = []
    with tempfile.TemporaryFile(dir=BUILD) as file:
        for _ in range(_MEASURED_FSYNCS):
            began_s = time.perf_counter()
            os.pwrite(file.fileno(), b"x", 0)
            os.fdatasync(file.fileno())
            times_ms.append((time.perf_counter() - began_s) * 1000)
    return statistics.median(times_ms)
