"""Runs processes one at a time, on a virtual clock, so that each run does the same work.

Each process has `lock_step.c` loaded. However slow a process is, it then finds the same input in
each turn, and its timers fire in the same turns.
"""

import contextlib
import functools
import socket
import struct
import tempfile
import time
from enum import IntEnum
from pathlib import Path
from typing import Self

from benchmarks.harness.systems.load import compile_c

TURN_TIMEOUT_S = 600.0
_POLL_S = 0.001
_TURN = struct.Struct("qq")
_CREDENTIALS = struct.Struct("iII")


class Order(IntEnum):
    """What a process does in a turn; as in `lock_step.c`."""

    RUN = 0
    BEGIN_COUNT = 1
    END_COUNT = 2
    WRITE_COUNT = 3
    """Like `END_COUNT`, but keeps the instrumented code, so that the next count starts quickly."""


class Scheduler:
    """Gives processes their turns. They end when it is closed.

    Attributes:
        now_ns: the virtual time, which its user advances.
    """

    def __init__(self) -> None:
        self.now_ns = 0
        self._folder = tempfile.TemporaryDirectory()  # the path of a socket has to be short
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(f"{self._folder.name}/turns")
        self._listener.listen()
        self._listener.settimeout(_POLL_S)
        self._sockets: dict[int, socket.socket] = {}

    def launcher(self) -> list[str]:
        """Returns the words to put before the command of a process that starts now."""
        return [
            *("env", f"LD_PRELOAD={_compile_library()}"),
            f"LOCK_STEP_SOCKET={self._listener.getsockname()}",
            f"LOCK_STEP_NOW_NS={self.now_ns}",
        ]

    def admit(self, pid: int) -> None:
        """Waits until a new child process is ready for its first turn, or has ended."""
        deadline = time.perf_counter() + TURN_TIMEOUT_S
        while pid not in self._sockets and _state(Path(f"/proc/{pid}")) != "Z":
            if time.perf_counter() > deadline:
                raise TimeoutError(f"process {pid} does not wait in `epoll_wait`")
            with contextlib.suppress(TimeoutError):
                link, _ = self._listener.accept()
                link.settimeout(TURN_TIMEOUT_S)
                link.recv(1)
                peer = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
                self._sockets[_CREDENTIALS.unpack(peer)[0]] = link

    def give_turn(self, pid: int, order: Order = Order.RUN) -> bool:
        """Lets a process run until all its threads sleep. Returns whether it is still alive."""
        if (link := self._sockets.get(pid)) is None:
            return False
        link.send(_TURN.pack(self.now_ns, order))
        if not link.recv(1):
            self._sockets.pop(pid).close()
            return False
        _wait_until_asleep(pid)
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for link in (self._listener, *self._sockets.values()):
            link.close()
        self._folder.cleanup()


def _wait_until_asleep(pid: int) -> None:
    """Waits for work in other threads, such as a write to the log."""
    # The threads are read one after the other, so one pass may miss a thread that wakes another.
    while not (_is_asleep(pid) and _is_asleep(pid)):
        time.sleep(_POLL_S)


def _is_asleep(pid: int) -> bool:
    return all(_state(thread) not in "RD" for thread in Path(f"/proc/{pid}/task").iterdir())


def _state(task: Path) -> str:
    """Returns the kernel's letter for the state of a process or thread."""
    try:
        return (task / "stat").read_text().rpartition(") ")[2][0]
    except FileNotFoundError, ProcessLookupError:
        return "Z"


@functools.cache
def _compile_library() -> Path:
    return compile_c("lock_step.so", "-shared", "-fPIC", Path(__file__).with_suffix(".c"))
