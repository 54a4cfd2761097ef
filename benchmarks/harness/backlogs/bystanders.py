"""The other clients of a system, all with default settings, and what becomes of them."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import redis
from benchmarks.harness.jobs.programs import INSTALLED
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System

from quorate import Clerk, ClerkError
from quorate.protocol.addresses import parse_address

_HERE = Path(__file__).parent
BULLMQ = ("env", f"NODE_PATH={INSTALLED}/node_modules", "node", f"{_HERE}/bullmq_actions.js")
RQ = (f"{INSTALLED}/bin/python", f"{_HERE}/rq_actions.py")
_CELERY = (f"{INSTALLED}/bin/python", f"{_HERE}/celery_bystander.py")
_PAUSE_S = 0.02
_JOB_TIMEOUT_S = 120
"""BullMQ runs a job again up to a minute after its lock has lapsed."""
_NOT_EXECUTED = ("NOTEXECUTED", "BUSY")


class Caller(threading.Thread):
    """Repeats a command of redis-py while its context is open."""

    def __init__(self, server: str, *command: str) -> None:
        super().__init__()
        self.answered_at: list[float] = []
        self.errors: Counter[str] = Counter()
        self._client, self._command = redis.Redis(*parse_address(server)), command
        self._is_over = threading.Event()

    def run(self) -> None:
        is_last = False
        while not is_last:
            is_last = self._is_over.wait(_PAUSE_S)
            try:
                self._client.execute_command(*self._command)
                self.answered_at.append(time.perf_counter())
            except redis.RedisError as error:
                self.errors[str(error).split()[0]] += 1

    def __enter__(self) -> None:
        self.start()

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self.join()

    def describe_errors(self) -> str:
        return ", ".join(f"{n} `{code}`" for code, n in self.errors.items()) or "no error"

    def judge_count(self) -> str:
        """For `INCR`: only an error that leaves the outcome open explains a surplus."""
        surplus = int(self._client.get(self._command[1])) - len(self.answered_at)
        unknown = self.errors.total() - sum(self.errors[code] for code in _NOT_EXECUTED)
        verdict = f"{surplus:+}" if 0 < surplus <= unknown else f"**wrong by {surplus}**"
        return f"{verdict if surplus else 'exact'}, {self.describe_errors()}"


@contextlib.contextmanager
def _running_job(name: str, command: list[str], directory: Path) -> Iterator[Callable[[], str]]:
    """Starts a worker with its job; yields a function that ends the job and says what it did."""

    def wait_for(event: str) -> bool:
        deadline = time.perf_counter() + _JOB_TIMEOUT_S
        while event not in events.read_text() and time.perf_counter() < deadline:
            time.sleep(0.1)
        return event in events.read_text()

    def finish() -> str:
        (directory / "end").touch()
        if not wait_for("completed"):
            return "**lost**"
        runs = events.read_text().count("started")
        return "ran once" if runs == 1 else f"ran {runs} times"

    (events := directory / name).touch()
    with (directory / f"{name}.log").open("w") as log:
        worker = subprocess.Popen([*command, directory], stdout=log, stderr=log, process_group=0)
    try:
        assert wait_for("started"), (directory / f"{name}.log").read_text()
        yield finish
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()


@contextlib.contextmanager
def _held_lock(system: System) -> Iterator[Callable[[], str]]:
    def judge() -> str:
        try:
            lock.check()
        except ClerkError:
            return "lost, and told"
        with contextlib.suppress(ClerkError, TimeoutError):
            rival.lock("bystander", timeout=1).acquire()
            return "**held twice**"
        return "held"

    if not isinstance(system, Quorate):
        yield lambda: "-"
        return
    with Clerk(system.servers) as clerk, Clerk(system.servers) as rival:
        lock = clerk.lock("bystander").acquire()
        yield judge


@contextlib.contextmanager
def bystanders(system: System) -> Iterator[list[str]]:
    """Fills the list at its end: counter, reader, lock, the job of BullMQ and that of Celery."""
    server, verdicts = system.servers[-1], []
    counter, reader = Caller(server, "INCR", "count"), Caller(server, "GET", "count")
    with (
        _running_job("BullMQ", [*BULLMQ, "bystander", server], system.directory) as bullmq,
        _running_job("Celery", [*_CELERY, server], system.directory) as celery,
        _held_lock(system) as lock,
    ):
        with counter, reader:
            yield verdicts
        verdicts += [counter.judge_count(), reader.describe_errors(), lock(), bullmq(), celery()]
