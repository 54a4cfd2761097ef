"""The programs that are measured: supervises their processes, sends jobs, and waits for them."""

import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple, Self

from benchmarks.harness.jobs.ledger import PATH_VARIABLE, Ledger, now_s
from benchmarks.harness.jobs.servers import PROXY, QuorateServers, Servers, wait_for
from benchmarks.harness.networks.hosts import why_impossible

ROOT = Path(__file__).parents[3]
INSTALLED = ROOT / os.environ.get("JOBS_LIBRARIES", "build/jobs")
"""Where `.ci/install-libraries` has installed the programs."""
NODE_MODULES = INSTALLED / "node_modules"
SEARCH_PATHS = {
    "PYTHONPATH": f"{ROOT}:{ROOT / 'src'}",
    "NODE_PATH": str(NODE_MODULES),
}
PYTHON = (str(INSTALLED / "bin/python"), "-m")
_CELERY = "benchmarks.harness.jobs.celery_application"
_CELERY_URL = "benchmarks.harness.jobs.celery_url_application"
_RQ = "benchmarks.harness.jobs.rq_application"
_BULLMQ = ("node", str(Path(__file__).with_name("bullmq_application.js")))
_SIDEKIQ = str(Path(__file__).with_name("sidekiq_application.rb"))
_SUPERVISE_S = 0.1
_BUSY_POLL_S = 0.02
_KILL_JITTER_S = 1.0
_FIRST_WORKER_PROXY_PORT = 6380
_FIRST_WORKER_PROXY_HTTP_PORT = 9380
SIDEKIQ_MISSING = "Sidekiq or its fetcher is missing: apt-get install ruby-gitlab-sidekiq-fetcher"


@dataclass(frozen=True)
class Program:
    """A library for jobs, and the way in which it connects.

    Attributes:
        name: the library.
        client: `Sentinel`, `proxy`, `quorate.Redis`, or a description of Celery's URL.
        application: the command that takes `produce` and `inspect`.
        worker: the command of a worker; `{number}` and `{servers}` are replaced.
        workers: how many worker processes run.
        pops_plainly: whether it records the events that trace a job lost by a plain pop.
        recovery_s: how long the library may take to redeliver the jobs of a killed worker.
    """

    name: str
    client: str
    application: tuple[str, ...]
    worker: tuple[str, ...]
    workers: int
    pops_plainly: bool = False
    recovery_s: float = 0.0

    def environment(
        self, servers: str, ledger: Ledger, *, traces_losses: bool = False, job_s: float = 0.0
    ) -> dict[str, str]:
        """Returns the environment of its processes. `Supervisor` describes the options."""
        return os.environ | {
            **SEARCH_PATHS,
            "JOBS_SERVERS": servers,
            "JOBS_CLIENT": self.client,
            "JOBS_DURATION_S": str(job_s),
            "JOBS_TRACE_LOSSES": "1" if traces_losses else "",
            PATH_VARIABLE: str(ledger.path),
        }


def celery(client: str, *, forks: bool = False) -> Program:
    """Returns four solo workers, or two workers with Celery's default prefork pool."""
    pool = "--concurrency=3" if forks else "--pool=solo"
    return Program(
        "Celery",
        client,
        (*PYTHON, _CELERY),
        (*PYTHON, "celery", f"--app={_CELERY}", "worker", pool, "-n", "w{number}"),
        workers=2 if forks else 4,
        pops_plainly=client != "quorate.Redis",
        recovery_s=20,
    )


def celery_with_url(*, acks_late: bool) -> Program:
    """Returns prefork workers. They use this Python, because the URL needs Quorate installed."""
    python = ("env", *["JOBS_ACKS_LATE=1"] * acks_late, sys.executable, "-m")
    worker = (*python, "celery", f"--app={_CELERY_URL}", "worker", "-c2", "-n", "w{number}")
    client = "the URL and acks_late" if acks_late else "only the URL"
    return Program("Celery", client, (*python, _CELERY_URL), worker, workers=4, recovery_s=60)


def rq(client: str) -> Program:
    """The default class of workers forks for each job, and would measure little else."""
    worker = (*PYTHON, "rq.cli", "worker", f"--config={_RQ}", "--worker-class=rq.SimpleWorker")
    worker += ("--quiet", "--maintenance-interval=5", "--worker-ttl=20")
    if client == "quorate.Redis":
        worker += (f"--connection-class={client}",)
    return Program("RQ", client, (*PYTHON, _RQ), worker, workers=6, recovery_s=90)


def bullmq(client: str) -> Program:
    return Program("BullMQ", client, _BULLMQ, (*_BULLMQ, "work"), workers=2, recovery_s=15)


def sidekiq(client: str, timeout_s: int | None = None) -> Program:
    settings = () if timeout_s is None else ("env", f"JOBS_TIMEOUT_S={timeout_s}")
    worker = (*settings, "sidekiq", f"--require={_SIDEKIQ}", "--concurrency=5")
    return Program("Sidekiq", client, (*settings, "ruby", _SIDEKIQ), worker, workers=2)


def sidekiq_with_fetcher(client: str) -> Program:
    """Returns Sidekiq with GitLab's reliable fetcher, whose heartbeat expires after 60 s."""
    plain = sidekiq(client)
    worker = ("env", "JOBS_RELIABLE_FETCH=1", *plain.worker)
    return replace(plain, name="Sidekiq with fetcher", worker=worker, recovery_s=85)


def has_sidekiq() -> bool:
    """Whether Sidekiq and GitLab's reliable fetcher are installed."""
    check = ("ruby", "-e", "require 'sidekiq-reliable-fetch'")
    return bool(shutil.which("sidekiq")) and subprocess.call(check, stderr=subprocess.DEVNULL) == 0


class WorkerExit(NamedTuple):
    """A worker process that exited by itself."""

    worker: int
    status: int
    time_s: float


class Supervisor:
    """Runs a program's processes. While its context is open, it restarts workers that quit.

    Args:
        program: the program.
        servers: the system that it uses.
        ledger: for the events of the jobs.
        traces_losses: whether Celery's producer sends more commands, to show where a job is lost.
        restart_delay_s: how long a worker stays down after it has exited.
        job_s: how long each job sleeps.
        has_worker_proxies: whether each worker gets a proxy of its own.

    Attributes:
        exits: every exit of a worker that the supervisor did not ask for.
    """

    def __init__(
        self,
        program: Program,
        servers: Servers,
        ledger: Ledger,
        *,
        traces_losses: bool,
        restart_delay_s: float = 0.0,
        job_s: float = 0.0,
        has_worker_proxies: bool = False,
    ) -> None:
        self.exits: list[WorkerExit] = []
        self._program = program
        self._servers = servers
        self._ledger = ledger
        self._has_worker_proxies = has_worker_proxies
        self._proxies: dict[int, subprocess.Popen[bytes]] = {}  # by the worker's number
        self._kills = 0
        self._restart_delay_s = restart_delay_s
        self._host = servers.application_host
        addresses = PROXY if program.client == "proxy" else ",".join(servers.sentinels)
        self._environment = program.environment(
            addresses, ledger, traces_losses=traces_losses, job_s=job_s
        )
        self._workers: list[subprocess.Popen[bytes]] = []
        self._restart_times_s: dict[int, float] = {}  # for the workers that are down, by number
        self._lock = threading.Lock()  # protects the two attributes above
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._supervise)

    @property
    def workers(self) -> int:
        return self._program.workers

    @property
    def restarts(self) -> int:
        return len(self.exits)

    def produce(self, jobs: range, seconds: float) -> subprocess.Popen[bytes]:
        """Starts a producer that spreads these jobs over the seconds."""
        arguments = ("produce", jobs.start, len(jobs), seconds)
        return self._start("producer", *self._program.application, *arguments)

    def produce_from_stdin(self) -> subprocess.Popen[bytes]:
        """Starts a producer that sends the jobs that the caller writes to its standard input."""
        return self._start("producer", *self._program.application, "produce", stdin=subprocess.PIPE)

    def inspect(self) -> subprocess.Popen[bytes]:
        """Starts a process that records the jobs that the program still holds."""
        return self._start("inspector", *self._program.application, "inspect")

    @contextlib.contextmanager
    def workers_terminated(self) -> Iterator[list[subprocess.Popen[bytes]]]:
        """Sends SIGTERM to all workers, and starts new workers when the context ends.

        The caller gets the old processes, and must wait for them to exit.
        """
        with self._lock:
            for worker in self._workers:
                worker.terminate()
            yield self._workers
            self._start_workers()

    def kill_busy_worker(
        self, *, with_proxy: bool, keep_up: Callable[[], None] = lambda: None
    ) -> None:
        """Sends SIGKILL to the next worker while it is running a job, and replaces it.

        Args:
            with_proxy: whether to kill the worker's own proxy too, if it has one.
            keep_up: called while it waits, so that the workers do not run out of jobs.
        """
        number = self._kills % len(self._workers)
        self._kills += 1

        def is_busy() -> bool:
            self._ledger.read()
            keep_up()
            return self._ledger.is_busy(self._workers[number].pid)

        wait_for(is_busy, f"the start of worker {number}")
        time.sleep(random.uniform(0, _KILL_JITTER_S))  # so as not to aim at its first prefetch
        wait_for(is_busy, f"a job on worker {number}", _BUSY_POLL_S)
        with self._lock:
            victims = [self._workers[number]]
            if with_proxy and self._has_worker_proxies:
                victims.insert(0, self._proxies.pop(number))  # first, so that it recovers nothing
            for victim in victims:
                os.killpg(victim.pid, signal.SIGKILL)
            self._ledger.record_kill(self._workers[number].pid)
            for victim in victims:
                victim.wait()
            self._workers[number] = self._start_worker(number)

    def busy_workers(self, since_s: float) -> list[int]:
        """Returns the numbers of the workers that have started a job after this time."""
        self._ledger.read()
        pids = self._ledger.workers_since(since_s)
        return [number for number, worker in enumerate(self._workers) if worker.pid in pids]

    def proxy_counters(self, number: int) -> Counter[str]:
        assert isinstance(self._servers, QuorateServers)
        return self._servers.proxy_counters(_http_address(number))

    def kill_proxy(self, number: int) -> None:
        """Sends SIGKILL to a worker's proxy, but not to the worker, and replaces the proxy."""
        with self._lock:
            proxy = self._proxies.pop(number)
            proxy.kill()
            proxy.wait()
            self._ensure_proxy(number)

    def __enter__(self) -> Self:
        self._start_workers()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()

    def _supervise(self) -> None:
        while not self._stopping.wait(_SUPERVISE_S):
            with self._lock:
                self._restart_exited_workers()
        for worker in self._workers:
            worker.kill()
            worker.wait()

    def _restart_exited_workers(self) -> None:
        for number, worker in enumerate(self._workers):
            if worker.poll() is None:
                continue
            if number not in self._restart_times_s:
                self.exits.append(WorkerExit(number, worker.returncode, now_s()))
                self._restart_times_s[number] = now_s() + self._restart_delay_s
            if now_s() >= self._restart_times_s[number]:
                del self._restart_times_s[number]
                self._workers[number] = self._start_worker(number)

    def _start_workers(self) -> None:
        self._workers = [self._start_worker(number) for number in range(self._program.workers)]
        self._restart_times_s.clear()

    def _start_worker(self, number: int) -> subprocess.Popen[bytes]:
        servers = self._environment["JOBS_SERVERS"]
        if self._has_worker_proxies:
            servers = self._ensure_proxy(number)
        command = (word.format(number=number, servers=servers) for word in self._program.worker)
        return self._start(f"worker-{number}", "env", f"JOBS_SERVERS={servers}", *command)

    def _ensure_proxy(self, number: int) -> str:
        """Starts a worker's proxy unless it is running, and returns its address."""
        assert isinstance(self._servers, QuorateServers)
        address = f"127.0.0.1:{_FIRST_WORKER_PROXY_PORT + number}"
        if number not in self._proxies:
            option = f"--listen-http={_http_address(number)}"
            self._proxies[number] = self._servers.start_proxy(option, address=address)
        return address

    def _start(
        self, name: str, *command: object, stdin: int = subprocess.DEVNULL
    ) -> subprocess.Popen[bytes]:
        with (self._host.directory / f"{name}.log").open("ab") as log:
            return self._host.start(
                *command, env=self._environment, stdin=stdin, stdout=log, stderr=log
            )


def _http_address(worker: int) -> str:
    return f"127.0.0.1:{_FIRST_WORKER_PROXY_HTTP_PORT + worker}"


PRODUCER_TIMEOUT_S = 600.0


def exit_if_impossible() -> None:
    if not INSTALLED.exists():
        sys.exit("the programs are not installed: run `make bench-jobs`")
    if reason := why_impossible():
        sys.exit(reason)


def finish(process: subprocess.Popen[bytes]) -> None:
    if process.wait(PRODUCER_TIMEOUT_S) != 0:
        raise subprocess.CalledProcessError(process.returncode, process.args)


def wait_for_event(ledger: Ledger, event: str, jobs: range, count: int) -> None:
    """Waits until `count` of the jobs have had the event. Times out only if nothing progresses."""

    def count_now() -> int:
        ledger.read()
        return ledger.count(event, jobs)

    while (before := count_now()) < count:
        wait_for(lambda before=before: count_now() > before, f"the next line `{event}`")


def run_without_faults(supervisor: Supervisor, ledger: Ledger, jobs: range, seconds: float) -> None:
    finish(supervisor.produce(jobs, seconds))
    wait_for_event(ledger, "ran", jobs, len(jobs))
