"""A system under measurement: its processes, its addresses, and its protocol."""

import contextlib
import ctypes
import shutil
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from pathlib import Path
from typing import Self

from quorate.client.connection.access import ANONYMOUS

START_TIMEOUT_S = 60.0
_LIBC = ctypes.CDLL(None)


class NotInstalledError(Exception):
    """A program is not installed; the message says how to install it."""


class Protocol(Enum):
    """The protocol for clients."""

    RESP = "resp"
    ETCD = "etcd"
    ZOOKEEPER = "zookeeper"


class System(ABC):
    """A system that runs, without data, while its context is open.

    Attributes:
        name: the name in the results.
        protocol: the protocol for clients.
        is_replicated: whether it has three nodes, not one.
        polls: whether it takes much CPU time without a load.
        needs_waitaof: whether a write is durable on two nodes only after `WAITAOF 1 1 0`.
        warm_up_turns: how many turns under load it needs to reach its full speed.
        access: TLS and the password for its clients, once it runs.
        ca: the certificate of its authority, if it uses TLS.
    """

    name: str
    protocol = Protocol.RESP
    is_replicated = True
    polls = False
    needs_waitaof = False
    warm_up_turns = 10
    access = ANONYMOUS
    ca: Path | None = None

    def __init__(self, directory: Path) -> None:
        self.directory = directory.absolute()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}  # by address for clients
        self._servers: list[str] = []

    @abstractmethod
    def version(self) -> str:
        """Returns the installed version.

        Raises:
            NotInstalledError: the system is not installed.
        """

    @abstractmethod
    def start(self) -> None:
        """Starts the system, and waits until it serves."""

    @property
    def servers(self) -> list[str]:
        """The addresses for clients, that of the leader first."""
        return self._servers

    @abstractmethod
    def find_leader(self) -> None:
        """Waits until the system has a leader, and makes it the first of `servers`."""

    @contextlib.contextmanager
    def killed(self, server: str) -> Iterator[None]:
        """Kills a node (SIGKILL), and starts it again when the context ends."""
        process = self._processes.pop(server)
        process.kill()
        process.wait()
        yield
        self._run(process.args, server=server)
        self.find_leader()

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()  # the data is deleted anyway, and etcd takes seconds to stop
            process.wait()
        self._processes.clear()

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes.values()]

    @property
    def cpu_s(self) -> float:
        """The CPU time of all its processes so far."""
        return sum(map(process_cpu_s, self.pids))

    def _run(self, command: Sequence[str], *, server: str) -> None:
        """Starts a process in a directory of its own, with its output in the file `log`."""
        directory = self.directory / f"node-{server.rpartition(':')[2]}"
        directory.mkdir(exist_ok=True)
        with (directory / "log").open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)
        self._processes[server] = process

    def _wait_until(self, is_ready: Callable[[], bool]) -> None:
        deadline = time.perf_counter() + START_TIMEOUT_S
        while not is_ready():
            has_exited = any(process.poll() is not None for process in self._processes.values())
            if has_exited or time.perf_counter() > deadline:
                raise RuntimeError(f"{self.name} does not start; see {self.directory}/*/log")
            time.sleep(0.1)

    def __enter__(self) -> Self:
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        shutil.rmtree(self.directory, ignore_errors=True)


def find_program(names: Sequence[str], hint: str) -> str:
    """Returns the path of the first of these programs that is installed.

    Raises:
        NotInstalledError: none of them is installed; the message is the hint.
    """
    for name in names:
        found = shutil.which(name)
        if found is not None:
            return str(Path(found).absolute())
    raise NotInstalledError(hint)


def reply_contains(address: str, request: bytes, text: bytes) -> bool:
    """Sends a request, and returns whether the reply contains this text."""
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout=1) as connection:
            connection.sendall(request)
            return text in connection.recv(65536)
    except OSError:
        return False


def process_cpu_s(pid: int) -> float:
    # `/proc` counts in steps of 10 ms, which is too coarse for short turns.
    clock = ctypes.c_int()
    if _LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        raise ProcessLookupError(f"server process {pid} has ended")
    return time.clock_gettime(clock.value)
