"""Runs `quorate serve`. Each fsync is slow while the file `MARKER` is beside the data directory."""

import os
import runpy
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

PROGRAM = (sys.executable, "-P", __file__)
MARKER = "slow-disk"
DELAY_S = 0.2


def _sync_slowly(sync: Callable[[int], None], marker: Path, descriptor: int) -> None:
    if os.access(marker, os.F_OK):
        time.sleep(DELAY_S)
    sync(descriptor)


if __name__ == "__main__":
    path = Path(sys.argv[sys.argv.index("--data-dir") + 1]).with_name(MARKER)
    os.fsync = partial(_sync_slowly, os.fsync, path)
    os.fdatasync = partial(_sync_slowly, os.fdatasync, path)
    runpy.run_module("quorate.cli", run_name="__main__")
