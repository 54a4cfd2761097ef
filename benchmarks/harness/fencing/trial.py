"""Runs the contenders of one lock, and injects faults into holders and into servers.

The two kinds of faults have independent schedules, so they also coincide.
"""

import itertools
import os
import random
import signal
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

from benchmarks.harness.fencing import contender
from benchmarks.harness.fencing.resource import Resource
from benchmarks.harness.jobs.servers import Servers, wait_for

CONTENDERS = 4
PAUSE_S = 2 * contender.LEASE_S
SERVER_FAULT_S = 4.0
HOLDER_CALM_S = (1.0, 4.0)
SERVER_CALM_S = (4.0, 8.0)
"""The time before each fault is drawn from these ranges."""
_POLL_S = contender.WORK_S / 4
_ROOT = Path(__file__).parents[3]


class Trial:
    """One lock on running servers. Its processes end with their network.

    Args:
        kind: of the contenders.
        stopping: ends the faults.

    Attributes:
        faults: how many of each kind were injected.
    """

    def __init__(
        self, kind: str, servers: Servers, resource: Resource, stopping: threading.Event
    ) -> None:
        self.faults: Counter[str] = Counter()
        self._kind = kind
        self._servers = servers
        self._resource = resource
        self._stopping = stopping
        self._contenders = [self._start_contender(number) for number in range(CONTENDERS)]

    def wait_for_all_contenders(self) -> None:
        def have_all_written() -> bool:
            self.check_contenders()
            return len({write.contender for write in self._resource.writes}) == CONTENDERS

        wait_for(have_all_written, f"a write of each contender of {self._kind}")

    def check_contenders(self) -> None:
        """Raises an error if a contender has ended by itself."""
        for number, process in enumerate(self._contenders):
            if process.poll() is not None:
                raise RuntimeError(f"a contender has failed; see {self._log_of(number)}")

    def disturb_holders(self, seed: int) -> None:
        calm = random.Random(seed)
        for fault in itertools.cycle((self._pause, self._pause, self._kill)):
            if self._stopping.wait(calm.uniform(*HOLDER_CALM_S)):
                return
            self.check_contenders()
            if (holder := self._next_writer()) is not None:
                fault(holder)

    def disturb_servers(self, seed: int) -> None:
        calm, servers = random.Random(seed), self._servers
        faults = {"servers killed": servers.killed, "servers cut off": servers.cut_off}
        schedule = itertools.product((servers.leader, servers.in_use), faults)
        for choose, name in itertools.cycle(schedule):
            if self._stopping.wait(calm.uniform(*SERVER_CALM_S)):
                return
            with faults[name](choose()):
                self.faults[name] += 1
                self._stopping.wait(SERVER_FAULT_S)

    def _next_writer(self) -> int | None:
        """Waits for a write. Unless it is the last of its grant, its writer is at work again."""
        writes = self._resource.writes
        before = len(writes)
        while not self._stopping.wait(_POLL_S):
            if len(writes) > before:
                return writes[-1].contender
        return None

    def _pause(self, number: int) -> None:
        self.faults["holders paused"] += 1
        self._contenders[number].send_signal(signal.SIGSTOP)
        self._stopping.wait(PAUSE_S)
        self._contenders[number].send_signal(signal.SIGCONT)

    def _kill(self, number: int) -> None:
        self.faults["holders killed"] += 1
        self._contenders[number].kill()
        self._contenders[number].wait()
        self._contenders[number] = self._start_contender(number)

    def _start_contender(self, number: int) -> subprocess.Popen[bytes]:
        """Each one begins with another server."""
        servers = self._servers.sentinels
        first = number % len(servers)
        with self._log_of(number).open("ab") as log:
            return self._servers.application_host.start(
                *(sys.executable, "-m", contender.__name__, self._kind, number),
                *(self._resource.path, *servers[first:], *servers[:first]),
                env=os.environ | {"PYTHONPATH": f"{_ROOT}:{_ROOT / 'src'}"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _log_of(self, number: int) -> Path:
        return self._servers.application_host.directory / f"contender-{number}.log"
