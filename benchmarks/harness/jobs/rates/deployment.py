"""Runs one job library on one system, and takes the samples that `job_rates` describes."""

import contextlib
import os
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from benchmarks.harness.delay import Relay
from benchmarks.harness.jobs.ledger import NO_JOB, PATH_VARIABLE, Ledger, now_s
from benchmarks.harness.jobs.programs import ROOT, SEARCH_PATHS
from benchmarks.harness.jobs.rates.systems import Backend, Redis, start_logged
from benchmarks.harness.jobs.servers import wait_for
from benchmarks.harness.networks.hosts import Host, Network
from benchmarks.harness.systems.system import START_TIMEOUT_S
from benchmarks.harness.turns import report
from benchmarks.harness.versions import program_of

ROUND_TRIP_MS = 1.0
MAX_ROUND_TRIP_MS = 1.5
"""The limit for the mean round trip under load."""
MAX_RELAY_CORES = 0.5
IDLE_PINGS_S = 0.5
MAX_SETTLE_S = 0.2
POLL_S = 0.02
LONG_JOB_S = 0.5
SHORT_JOBS_FACTOR = 10
"""Before a burst, the workers run this many short jobs for each long job."""


class Library(NamedTuple):
    """A job library, and the commands that run it."""

    name: str
    producer: tuple[str, ...]
    worker: tuple[str, ...]
    workers: int = 1
    concurrency: int = 4
    """How many jobs all workers together run at a time."""
    prefetch_multiplier: int = 1
    head_start: int = 0
    """How many jobs are queued for busy workers when the producer starts. With 0, they are idle."""
    senders: int = 4
    """How many calls the producer has in flight."""
    warm_up_jobs: int = 200
    has_transport: bool = False
    """Whether it connects to Quorate without the proxy."""
    others: tuple[type[Backend], ...] = (Redis,)
    variables: tuple[str, ...] = ()
    """More environment variables, as `NAME=VALUE`."""
    load: Literal["batch", "burst", "scheduled"] = "batch"
    """What a turn measures. Only `batch` has a second row, for the backlog."""
    monitor: tuple[str, ...] = ()
    """The command of a process that receives the workers' events."""
    reports_ready: bool = False
    """Whether its workers and its monitor record `ready`."""

    @property
    def fetched_jobs(self) -> int:
        """How many jobs busy workers hold at most."""
        return self.concurrency * self.prefetch_multiplier


@dataclass
class Result:
    """The samples of one row on one system."""

    system: str
    # One sample for each turn:
    jobs_per_s: list[float] = field(default_factory=list)
    servers_us: list[float] = field(default_factory=list)
    proxy_us: list[float] = field(default_factory=list)
    log_entries: list[float] = field(default_factory=list)
    bursts_s: list[float] = field(default_factory=list)
    relay_cores: list[float] = field(default_factory=list)
    producer_shares: list[float] = field(default_factory=list)
    median_latencies_ms: list[float] = field(default_factory=list)
    # One sample for each lone job or ping:
    latencies_ms: list[float] = field(default_factory=list)
    idle_round_trips_ms: list[float] = field(default_factory=list)
    loaded_round_trips_ms: list[float] = field(default_factory=list)

    @property
    def is_relay_limiting(self) -> bool:
        return (
            statistics.fmean(self.loaded_round_trips_ms) > MAX_ROUND_TRIP_MS
            or max(self.relay_cores) > MAX_RELAY_CORES
        )


class Deployment:
    """A library's producer and workers on a system. They run until the network is closed."""

    def __init__(self, library: Library, backend: Backend, network: Network) -> None:
        self.result = Result(backend.name)
        self.backlog_result = Result(backend.name)
        self._library = library
        self._backend = backend
        self._host = network.hosts[-1]
        self._ledger = Ledger(self._host.directory / "ledger")
        self._gate = self._host.directory / "gate"
        self._next_job = 0
        self._relay = Relay(network, ROUND_TRIP_MS)
        with self._relay.pinging(self.result.idle_round_trips_ms):
            time.sleep(IDLE_PINGS_S)
        self.backlog_result.idle_round_trips_ms += self.result.idle_round_trips_ms
        self._environment = os.environ | {
            **SEARCH_PATHS,
            **backend.start(network, has_transport=library.has_transport),
            "JOBS_SENDERS": str(library.senders),
            "JOBS_GATE": str(self._gate),
            PATH_VARIABLE: str(self._ledger.path),
        }
        self._expected_ready = 0
        producer_host = network.hosts[backend.producer_position]
        self._producer = self._start(producer_host, "producer", library.producer)
        monitors = [library.monitor] if library.monitor else []
        self._monitors = [self._start(self._host, "monitor", each) for each in monitors]
        self._expected_ready += len(self._monitors)
        self._start_workers()

    def warm_up(self, count: int) -> float:
        """Runs this many jobs, and returns the throughput of the second half."""
        self._run(count // 2)
        return count // 2 / self._run(count // 2)

    def measure_throughput(self, count: int) -> None:
        self._measure(self.result, queued=self._library.head_start, sent=count)

    def measure_backlog(self, count: int) -> None:
        self._measure(self.backlog_result, queued=count, sent=0)

    def measure_latency(self, count: int) -> None:
        latencies_ms = [self._run(1) * 1000 for _ in range(count)]
        self.result.latencies_ms += latencies_ms
        self.result.median_latencies_ms.append(statistics.median(latencies_ms))
        if self._monitors:
            self._wait_for_all("monitored")

    def measure_bursts(self, count: int) -> None:
        """Measures the mean time until idle workers have finished one long job for each child."""
        size, result, times_s = self._library.concurrency, self.result, []
        with self._watching_relay(result):
            for _ in range(count):
                self._run(SHORT_JOBS_FACTOR * size)
                jobs = self._send(size, duration_s=LONG_JOB_S)
                self._wait_for_all("ran")
                first_call_s = self._ledger.times_s("called", jobs)[0]
                times_s.append(self._ledger.times_s("ran", jobs)[-1] - first_call_s)
        result.bursts_s.append(statistics.fmean(times_s))
        report(f"  {result.system}: {', '.join(f'{each:.2f}' for each in times_s)} s")

    def measure_scheduled(self, count: int, countdown_s: float) -> None:
        """Measures new workers on a queue of jobs that all become due after the countdown."""
        for worker in self._workers:
            worker.terminate()
            worker.wait(START_TIMEOUT_S)
        self._gate.touch()
        self._start_workers()
        due_s = now_s() + countdown_s
        jobs = self._send(count, due_s=due_s)
        self._wait_for_all("called")
        time.sleep(MAX_SETTLE_S)  # for the last calls
        with self._counting_costs(self.result, count, finished=count):
            opened_s = now_s()
            self._gate.unlink()
            time.sleep(max(0.0, due_s - now_s()))
            self._wait_for_all("ran")
        idle_s = max(0.0, due_s - self._ledger.times_s("received", jobs)[-1])
        seconds = self._ledger.times_s("ran", jobs)[-1] - opened_s - idle_s
        self.result.jobs_per_s.append(count / seconds)
        report(f"  {self.result.system}: {count / seconds:,.0f}/s")

    def _measure(self, result: Result, *, queued: int, sent: int) -> None:
        """Measures the workers on jobs that are queued beforehand, and jobs sent meanwhile."""
        first_job, count = self._next_job, queued + sent
        if queued:
            self._fill_queue(queued)
        jobs = range(first_job, self._next_job + sent)
        last_event = "monitored" if self._monitors else "ran"
        with self._counting_costs(result, count, finished=len(jobs)):
            self._gate.unlink(missing_ok=True)
            sent_jobs = self._send(sent)
            self._wait_for_all(last_event)
        calls_s = self._ledger.times_s("called", sent_jobs)
        first_s = min(calls_s + self._ledger.times_s("ran", jobs))
        seconds = self._ledger.times_s(last_event, jobs)[-1] - first_s
        result.jobs_per_s.append(count / seconds)
        if sent:
            result.producer_shares.append((calls_s[-1] - calls_s[0]) / seconds)
        report(f"  {result.system}{'' if sent else ', backlog'}: {count / seconds:,.0f}/s")

    @contextlib.contextmanager
    def _counting_costs(self, result: Result, count: int, *, finished: int) -> Iterator[None]:
        """Adds the CPU time and the log entries per job to the result.

        Args:
            result: gets the samples.
            count: how many jobs the workers take.
            finished: how many jobs they finish, including those that they have fetched earlier.
        """
        backend = self._backend
        first_index = backend.read_commit_index()
        with self._watching_relay(result):
            servers_s, proxy_s = backend.servers_cpu_s, backend.proxy_cpu_s
            yield
        time.sleep(MAX_SETTLE_S)  # acknowledgements and the followers' work count too
        result.servers_us.append((backend.servers_cpu_s - servers_s) / count * 1e6)
        result.proxy_us.append((backend.proxy_cpu_s - proxy_s) / count * 1e6)
        result.log_entries.append((backend.read_commit_index() - first_index) / finished)

    @contextlib.contextmanager
    def _watching_relay(self, result: Result) -> Iterator[None]:
        with self._relay.pinging(result.loaded_round_trips_ms):
            relay_s, start_s = self._relay.cpu_s, now_s()
            yield
            result.relay_cores.append((self._relay.cpu_s - relay_s) / (now_s() - start_s))

    def _start(self, host: Host, name: str, command: Sequence[str]) -> subprocess.Popen[bytes]:
        # `program_of` replaces PYTHONPATH, so the applications are found through the directory.
        program = program_of(self._backend.version, command)
        command = ("env", f"--chdir={ROOT}", *self._library.variables, *program)
        options = {"env": self._environment, "stdin": subprocess.PIPE}
        return start_logged(host, name, *command, **options)

    def _start_workers(self) -> None:
        command = self._library.worker
        self._workers = [
            self._start(self._host, "worker", [word.format(number=number) for word in command])
            for number in range(self._library.workers)
        ]
        if self._library.reports_ready:
            self._expected_ready += len(self._workers)
            ready = self._ledger.lines("ready")
            self._wait("ready", lambda: len(ready.get(NO_JOB, ())) == self._expected_ready)

    def _fill_queue(self, count: int) -> None:
        """Closes the gate, and leaves this many jobs in the queue behind fully busy workers."""
        self._gate.touch()
        jobs = self._send(self._library.fetched_jobs + count)
        self._wait_for_all("called")
        concurrency = self._library.concurrency
        self._wait("started", lambda: self._ledger.count("started", jobs) == concurrency)
        time.sleep(MAX_SETTLE_S)  # for the last calls

    def _run(self, count: int) -> float:
        """Runs new jobs, and returns the seconds from the first call to the last job's start."""
        jobs = self._send(count)
        self._wait_for_all("ran")
        last_s = self._ledger.times_s("ran", jobs)[-1]
        seconds = last_s - self._ledger.times_s("called", jobs)[0]
        # Let the workers become idle. Finishing a job takes about as long as receiving one.
        time.sleep(max(0.0, last_s + min(2 * seconds, MAX_SETTLE_S) - now_s()))
        return seconds

    def _send(self, count: int, **options: float) -> range:
        jobs = range(self._next_job, self._next_job + count)
        self._next_job = jobs.stop
        words = "".join(f" {name}={value}" for name, value in options.items())
        self._producer.stdin.write("".join(f"{job}{words}\n" for job in jobs).encode())
        self._producer.stdin.flush()
        return jobs

    def _wait_for_all(self, event: str) -> None:
        self._wait(event, lambda: len(self._ledger.lines(event)) == self._next_job)

    def _wait(self, event: str, is_recorded: Callable[[], bool]) -> None:
        def check() -> bool:
            processes = (self._producer, *self._workers, *self._monitors)
            if any(process.poll() is not None for process in processes):
                raise RuntimeError(f"a process has exited; see {self._host.directory.parent}")
            self._ledger.read()
            return is_recorded()

        wait_for(check, f"the lines `{event}` in {self._ledger.path}", POLL_S)


@contextlib.contextmanager
def deployed(library: Library, backend: Backend, directory: Path) -> Iterator[Deployment]:
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(backend.host_count, directory)) as network:
        try:
            yield Deployment(library, backend, network)
        finally:
            backend.stop()
