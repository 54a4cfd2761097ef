"""Drives the programs in `counters/`, which append unique elements to a list."""

import contextlib
import itertools
import os
import subprocess
import threading
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs.ledger import now_s
from benchmarks.harness.jobs.programs import INSTALLED, SEARCH_PATHS
from tests.proxy.libraries.processes import Processes, raise_priority
from tests.support.eventually import HANG_S
from tests.support.go_programs import build_go_program

CLIENTS = ["redis-py", "redis-asyncio", "ioredis", "go-redis"]
_PROGRAMS = Path(__file__).with_name("counters")
_ELEMENTS_PER_CALL = 3
_PAUSE_S = 0.3


def client_command(name, programs, directory):
    """Returns the command that runs a client's program from the directory `programs`."""
    if name == "go-redis":
        return [build_go_program(programs / "go_redis.go", directory)]
    if name == "ioredis":
        return ["node", programs / "ioredis.js"]
    style = "asyncio" if name == "redis-asyncio" else "blocking"
    return [INSTALLED / "bin/python", programs / "redis_py.py", style]


class Call(NamedTuple):
    form: str
    elements: list[str]
    answer: str
    """`OK` or an error message."""
    seconds: float


class CountingClient(Processes):
    """A client that makes one call after another. The list's key is the client's name."""

    def __init__(self, name, directory, address):
        super().__init__(directory, os.environ | SEARCH_PATHS)
        self.calls = []
        self.is_hurrying = False
        """Whether the client omits its pauses, so that a fault meets a call in flight."""
        self._name = name
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._process = self.spawn(
            "client", *client_command(name, _PROGRAMS, directory), address, **pipes
        )
        raise_priority(self._process.pid)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._keep_calling, daemon=True)
        self._thread.start()

    def stop(self):
        """Lets the client disconnect after its current call."""
        self._stopping.set()
        self._thread.join(HANG_S)

    def __exit__(self, *_):
        self._process.kill()
        self.stop()
        super().__exit__()

    def _keep_calling(self):
        forms, numbers = itertools.cycle(["command", "pipeline", "transaction"]), itertools.count()
        with contextlib.suppress(BrokenPipeError), self._process.stdin as requests:
            while not self._stopping.wait(0 if self.is_hurrying else _PAUSE_S):
                form, start_s = next(forms), now_s()
                elements = [str(next(numbers)) for _ in range(_ELEMENTS_PER_CALL)]
                print(form, self._name, *elements, file=requests, flush=True)
                answer = self._process.stdout.readline().strip()
                self.calls.append(Call(form, elements, answer, now_s() - start_s))
