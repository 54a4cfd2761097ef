"""Runs `quorate serve`, and records when its event loop was blocked.

    python benchmarks/harness/watched_server.py serve --id 1 --data-dir node-1/data ...

A timer of the event loop is due every millisecond. Each time that it is late by more than
`MIN_STALL_S`, a line is added to the file `stalls` beside the data directory: the time, the delay,
the CPU time that the process used meanwhile, and the time that the garbage collector took. In
the rest of the delay, the process waited for the disk or for a processor.

`COLLECT_SIGNAL` forces a full garbage collection. With the option `--separate-entries`, each
session batch gets its own log entry. The plain writes of one turn still share an entry.
"""

import asyncio
import gc
import signal
import sys
import time
from pathlib import Path

import uvloop
from msgspec.structs import force_setattr

from quorate.cli.main import main
from quorate.replica.settings import LARGE_REPLICA_LIMITS

PERIOD_S = 0.001
MIN_STALL_S = 0.003
COLLECT_SIGNAL = signal.SIGURG
SEPARATE_ENTRIES = "--separate-entries"


class StallWatch:
    """Records the stalls of an event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, path: Path) -> None:
        self._loop = loop
        self._file = path.open("a", buffering=1)
        self._due = float("inf")  # the first beat comes after the start, which does not count
        self._work = time.process_time()
        self._collecting_since = 0.0
        self._collecting = 0.0
        gc.callbacks.append(self._note_collection)
        loop.add_signal_handler(COLLECT_SIGNAL, gc.collect)
        loop.call_later(PERIOD_S, self._beat)

    def _note_collection(self, phase: str, _: dict[str, int]) -> None:
        if phase == "start":
            self._collecting_since = time.perf_counter()
        else:
            self._collecting += time.perf_counter() - self._collecting_since

    def _beat(self) -> None:
        now, work = time.perf_counter(), time.process_time()
        if now - self._due > MIN_STALL_S:
            fields = (now, now - self._due, work - self._work, self._collecting)
            self._file.write(" ".join(f"{field:.6f}" for field in fields) + "\n")
        self._due, self._work, self._collecting = now + PERIOD_S, work, 0.0
        self._loop.call_later(PERIOD_S, self._beat)


def _watched_loop(path: Path) -> uvloop.Loop:
    loop = new_loop()
    loop.call_soon(StallWatch, loop, path)
    return loop


if __name__ == "__main__":
    if SEPARATE_ENTRIES in sys.argv:
        sys.argv.remove(SEPARATE_ENTRIES)
        force_setattr(LARGE_REPLICA_LIMITS, "max_batch_bytes", 1)
    new_loop = uvloop.new_event_loop
    stalls = Path(sys.argv[sys.argv.index("--data-dir") + 1]).parent / "stalls"
    uvloop.new_event_loop = lambda: _watched_loop(stalls)
    main()
