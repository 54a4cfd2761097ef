"""Runs a proxy, and the applications from `benchmarks/harness/jobs/defaults` behind it."""

import contextlib
import itertools
import os
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

from benchmarks.harness.jobs.defaults import verdict
from benchmarks.harness.jobs.defaults.libraries import LIBRARIES
from benchmarks.harness.jobs.defaults.workload import Workload
from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import INSTALLED
from tests.support.eventually import HANG_S, eventually
from tests.support.go_programs import HAS_GO_REDIS
from tests.support.running import QUORATE

from quorate.runtime.net.local_ports import free_ports

PROXY_PROGRAM = shlex.split(os.environ.get("PROXY_FOR_TESTS", "")) or QUORATE
MISSING = "the library is missing: make install-test-programs"
OUTAGE_S = 6.0
"""This exceeds the timeouts of the libraries and the proxy."""
_LOG_TAIL_CHARACTERS = 6000


def is_installed(library):
    match library:
        case "sidekiq":
            return shutil.which("sidekiq") is not None
        case "sidekiq-7" | "sidekiq-8":
            return (INSTALLED / library).exists()
        case "bullmq" | "ioredis":
            return (INSTALLED / "node_modules" / library).exists()
        case "subscriber":
            return is_installed("ioredis")
        case "huey":
            return any(INSTALLED.glob("lib/*/site-packages/huey"))
        case "go-redis":
            return HAS_GO_REDIS
    return INSTALLED.exists()


def raise_priority(pid):
    """Lets a process react in time on a busy machine, if the user has the permission.

    The proxy answers only 0.2 s before Sidekiq and go-redis would resend a write.
    """
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(PermissionError, ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, int(thread.name), -10)


class Processes(contextlib.AbstractContextManager):
    """Processes that log to one directory. Leaving the context kills them and their children."""

    def __init__(self, directory, environment=None):
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.environment = environment
        self._started = []

    def spawn(self, name, *command, **options):
        with (self.directory / f"{name}.log").open("ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | options
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.environment, process_group=0, **options
            )
        self._started.append(process)
        return process

    def log(self, name):
        return (self.directory / f"{name}.log").read_text(errors="replace")

    def print_logs(self):
        """Prints the end of each log, which pytest shows if the test fails."""
        for path in sorted(self.directory.glob("*.log")):
            print(f"--- {path}", self.log(path.stem)[-_LOG_TAIL_CHARACTERS:], sep="\n")

    def kill(self):
        for process in self._started:
            with contextlib.suppress(ProcessLookupError, BrokenPipeError), process:
                if process.returncode is None:  # otherwise its id may belong to another process
                    os.killpg(process.pid, signal.SIGKILL)

    def __exit__(self, *_):
        self.kill()
        self.print_logs()


class ProxyProcess(Processes):
    """`quorate proxy` with default options, and its successors on the same address."""

    def __init__(self, directory, servers, program=PROXY_PROGRAM):
        super().__init__(directory)
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self._command = (*program, "proxy", "--listen", self.address)
        self._command += ("--servers", ",".join(servers))
        self._names = (f"proxy-{number}" for number in itertools.count(1))

    def start(self, *options):
        self._name = next(self._names)
        self._process = self.spawn(self._name, *self._command, *options)
        eventually(lambda: "serves clients" in self.log(self._name), "the proxy serves")
        raise_priority(self._process.pid)
        return self._process

    def drain(self):
        """Sends SIGTERM, and returns the process once it hands out no more jobs."""
        self._process.terminate()
        eventually(lambda: "stopping" in self.log(self._name), "the proxy drains")
        return self._process


class Application(Processes):
    """One job library's producer and workers, and the ledger of their jobs."""

    def __init__(self, name, directory, address):
        directory.mkdir()
        self.library = LIBRARIES[name]
        self.ledger = Ledger(directory / "ledger")
        self.workers = []
        self._address = address
        self._program = self.library.program("proxy")
        self._worker_numbers = itertools.count()
        self._gates = set()
        super().__init__(directory, self._program.environment(address, self.ledger))
        command = (*self._program.application, "produce")
        self.producer = self.spawn("producer", *command, stdin=subprocess.PIPE)
        self.workload = Workload(self.library, self.producer, directory)

    def start_worker(self, *options):
        number = next(self._worker_numbers)
        words = (word.format(number=number, servers=self._address) for word in self._program.worker)
        self.workers.append(self.spawn(f"worker-{number}", *words, *options))

    def exited_workers(self):
        return [worker for worker in self.workers if worker.poll() is not None]

    def send_long_job(self, gate, **fields):
        """Sends a job that runs until its gate opens."""
        self._gates.add(gate)
        return self.workload.send_job(gate=gate, **fields)

    def open_gate(self, gate):
        (self.directory / gate).touch()

    def jobs_with(self, *events):
        """Returns the jobs that have had any of these events."""
        self.ledger.read()
        return set().union(*map(self.ledger.jobs_with, events))

    def stored_jobs(self):
        """Asks the library for the places of the jobs that it stores."""
        start_s = now_s()
        assert self.spawn("inspector", *self._program.application, "inspect").wait(HANG_S) == 0
        self.ledger.read()
        return verdict.places_since(self.ledger, start_s)

    def __exit__(self, *_):
        for gate in self._gates:  # RQ runs each job outside its worker's process group
            self.open_gate(gate)
        super().__exit__()
