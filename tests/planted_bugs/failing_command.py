"""The `quorate` command with a `SETRANGE` that writes a key, and then fails as its value says.

Its nodes have a `FaultyDisk`, so that a test can decide which entries reach a node's disk.
"""

import contextlib
import os
import resource
import signal
import sys
from pathlib import Path

from quorate.cli.main import main
from quorate.kv.catalogue import COMMANDS
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.config import ServerEnvironment
from quorate.verification.torture.faulty_disk import DiskControl, FaultyDisk

PROGRAM = (sys.executable, "-P", __file__)
HALF = b"half-applied"
_ROOM_BYTES = 32 * 1024 * 1024


def _take_all_memory():
    hoard = [None] * 1_000_000  # flat, because freeing nested objects would need a larger stack
    with open("/proc/self/statm") as file:  # noqa: PTH123
        limit = int(file.read().split()[0]) * resource.getpagesize() + _ROOM_BYTES
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
    hoard[0] = bytes(_ROOM_BYTES * 7 // 8)  # small objects alone take seconds on a busy machine
    for number in range(1, len(hoard)):
        hoard[number] = (number,)


def fail(call, _key, _offset, value):
    call.database.set(HALF, b"1")
    if value == b"memory":
        _take_all_memory()
    if value == b"kill":
        os.kill(os.getpid(), signal.SIGKILL)
    while value == b"hang":
        with contextlib.suppress(BaseException):
            signal.pause()
    raise ValueError(value)


def _open_disk(path, *, create):
    return FaultyDisk(DirectoryDisk(path, create=create), DiskControl(Path(path)))


if __name__ == "__main__":
    COMMANDS[b"SETRANGE"].run = fail
    main(ServerEnvironment(open_disk=_open_disk))
