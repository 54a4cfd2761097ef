"""Protects an embedded node from gevent, forks and long garbage collections in its process.

A forked child, such as a `multiprocessing` worker, inherits the node's file descriptors and must
release them. Otherwise the child would hold the ports and the directory lock after the node stops,
and the node could not restart.

The garbage collector can pause a node for long enough to risk an election. The collector's settings
belong to the application, so the node only logs advice.
"""

import asyncio
import contextlib
import gc
import logging
import math
import os
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from quorate.protocol.addresses import Address, parse_address
from quorate.runtime.files.disk import LOCK_NAME

_log = logging.getLogger("quorate")


def refuse_gevent() -> None:
    """Raises `RuntimeError` if threads are greenlets, which uvloop would never let run."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("threading"):
        raise RuntimeError(
            "a node needs real threads, and gevent has replaced them: run the node in a process "
            "without gevent and call it with a ClassClient, or use threads "
            "(Gunicorn's worker class gthread)"
        )


# ---------------------------------------------------------------------- forks

_disowners: list[Callable[[], None]] = []


@contextlib.contextmanager
def disowned_in_children(disown: Callable[[], None]) -> Iterator[None]:
    """Calls `disown` in each child process that is forked inside the `with` block."""
    _disowners.append(disown)
    try:
        yield
    finally:
        _disowners.remove(disown)


def _disown_all() -> None:
    for disown in _disowners:
        disown()


os.register_at_fork(after_in_child=_disown_all)


def release_descriptors(directory: str, addresses: Sequence[str]) -> None:
    """Releases the inherited locks on a directory, and the sockets at these local addresses.

    Each descriptor is pointed at the null device. If it were closed, the object that owns it might
    later close a new file with the same number.
    """
    root, endpoints = Path(directory).resolve(), [parse_address(each) for each in addresses]
    with Path(os.devnull).open("rb") as null:
        for entry in list(Path("/proc/self/fd").iterdir()):
            with contextlib.suppress(FileNotFoundError):  # the listing's own descriptor
                descriptor, target = int(entry.name), entry.readlink()
                if target in {root, root / LOCK_NAME} or (
                    target.name.startswith("socket:") and _is_bound_to(descriptor, endpoints)
                ):
                    os.dup2(null.fileno(), descriptor, inheritable=False)


def _is_bound_to(descriptor: int, endpoints: Sequence[Address]) -> bool:
    # Without the flag, a default timeout would change the blocking mode, which the parent shares.
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
    with socket.socket(type=kind, fileno=os.dup(descriptor)) as copy:
        if copy.family not in {socket.AF_INET, socket.AF_INET6}:
            return False
        host, port = copy.getsockname()[:2]
    return any(port == each.port and (host == each.host or each.is_wildcard) for each in endpoints)


# ---------------------------------------------------------------------- the garbage collector

QUIET_S = 600
"""The minimum time between two warnings."""


class PauseWatch:
    """Detects long garbage collections by sampling the clocks and the collector's statistics.

    A hook in `gc.callbacks` would be exact, but would also run at every minor collection.
    """

    def __init__(self, node: int, election_timeout_s: float) -> None:
        self._node = node
        self._election_timeout_s = election_timeout_s
        self._period_s = election_timeout_s / 4
        self._last: tuple[float, float, int] | None = None
        self._quiet_until = -math.inf

    async def run(self) -> None:
        """Takes readings until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            self.note(loop.time(), time.process_time(), gc.get_stats()[-1]["collections"])
            await asyncio.sleep(self._period_s)

    def note(self, now_s: float, processor_s: float, full_collections: int) -> None:
        """Logs a warning if this reading is late, and a full collection can explain that."""
        last, self._last = self._last, (now_s, processor_s, full_collections)
        if last is None or full_collections == last[2] or now_s < self._quiet_until:
            return
        # Cap the pause at the CPU time used, to exclude time spent waiting for a CPU.
        pause_s = min(now_s - last[0] - self._period_s, processor_s - last[1])
        if pause_s > self._election_timeout_s / 2:
            self._quiet_until = now_s + QUIET_S
            _log.warning(
                "node %d was stopped for %.2f s while Python's garbage collector scanned all "
                "objects, and a leader that stops for %.2f s is replaced. With a large state, call "
                "gc.set_threshold(700, 10, 1_000_000) at application startup, or raise "
                "election_timeout on all nodes",
                self._node,
                pause_s,
                self._election_timeout_s,
            )
