"""A program that kills all processes of a network when its owner exits; see `hosts`."""

import contextlib
import os
import signal
import sys
from pathlib import Path


def keep(outside: str) -> None:
    """Waits until standard input ends, and kills every other process of its user namespace.

    Args:
        outside: the user namespace that must not be this process's own.
    """
    own = str(Path("/proc/self/ns/user").readlink())
    assert own != outside
    print("ready", flush=True)
    sys.stdin.read()
    killed = {os.getpid()}
    while found := _processes_in(own) - killed:  # what a process had started before it was killed
        for pid in found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        killed |= found


def _processes_in(user_namespace: str) -> set[int]:
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or belongs to others
            if str((process / "ns/user").readlink()) == user_namespace:
                found.add(int(process.name))
    return found


if __name__ == "__main__":
    keep(sys.argv[1])
