"""Measures job queues in the recommended setup, beside Redis with Sentinel and PostgreSQL.

    python -m benchmarks.job_rates [--rounds 6] [--seconds 1.5] [--against COMMIT|DIRECTORY]
        [--beside Redis|PostgreSQL] [--directory build/run/job-rates] [celery celery-backlog ...]

Each server and the application have their own network namespace, with a round trip of 1 ms between
any two. Celery uses `quorate.celery`, and the other libraries use a proxy on the application's
host. Their list of nodes starts with a follower. With `--against`, another version of the nodes,
the proxy and `quorate.celery` replaces Redis and PostgreSQL, unless `--beside` keeps them. The logs
stay in the directory.

Jobs do nothing. All systems for one library run together, and take turns. They get the same batch
of jobs, which takes the slowest system about `--seconds`. A turn measures:

* Throughput and CPU time: a producer enqueues the batch, with one call per job, while the workers
  run it. The time runs from the first call to the start of the last job. If the producer is busy
  for nearly all of that time, it limits the throughput, and only the backlog shows the workers'
  speed. Sidekiq on Redis is such a case.
* Latency: the producer enqueues lone jobs for idle workers. The time runs from the start of the
  call to the start of the job.
* In a `-backlog` row, the workers alone: their running jobs wait at a gate until the whole batch is
  in the queue. The time starts when the gate opens. Jobs that were fetched earlier do not count.

An idle BullMQ worker needs one exchange for each job that it adds to its concurrency. To exclude
that ramp, its other row also starts at the gate, with a short queue.

A ratio compares turns of the same round, and has a 95% confidence interval. The last table checks
the relay that delays the packets. If the relay may have been the bottleneck, the exit status is 1.

These settings are not the defaults:

* Quorate: TLS for clients and between nodes. The application logs in as a user with an ACL.
* Redis: `REDIS_SETTINGS` in `harness/jobs/servers.py`, which include `appendfsync always`. The
  libraries send no `WAIT`. No TLS and no password.
* PostgreSQL: one standby, `synchronous_standby_names=*`, and the C locale. No TLS and no password.
* Celery: one prefork worker with 4 children, `task_acks_late`, `task_reject_on_worker_lost`, and a
  `visibility_timeout` of 30 s, on every system. These are the guide's settings without its result
  backend. `celery-results` adds the backend; nobody reads the results. `celery-prefetch-1` changes
  the prefetch multiplier from its default of 4.
* RQ: 4 workers with `--quiet` and `result_ttl=0`. They are `SimpleWorker`s, because the default
  class forks for each job, which would hide everything else.
* Sidekiq: one worker with 10 threads, which logs only warnings.
* BullMQ: one worker with a concurrency of 1 or 32, and `removeOnComplete`. On PostgreSQL, each pool
  keeps up to 32 connections open, and `migrate` creates the schema.
* The producer has 4 calls in flight, but 20 for Sidekiq (with as many connections), and 32 for
  BullMQ with a concurrency of 32.
"""

import argparse
import contextlib
import math
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.delay import Relay, find_ping
from benchmarks.harness.jobs import rates
from benchmarks.harness.jobs.ledger import PATH_VARIABLE, Ledger, now_s
from benchmarks.harness.jobs.programs import (
    INSTALLED,
    PYTHON,
    ROOT,
    SEARCH_PATHS,
    exit_if_impossible,
)
from benchmarks.harness.jobs.rates.systems import (
    Backend,
    Postgres,
    Quorate,
    Redis,
    postgres_program,
    start_logged,
)
from benchmarks.harness.jobs.servers import wait_for
from benchmarks.harness.systems.load import find_compiler
from benchmarks.harness.systems.other_systems import redis_program
from benchmarks.harness.systems.system import NotInstalledError, find_program
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import OUTPUT, format_ratio, report
from benchmarks.harness.versions import program_of
from tests.support.networks import Network

ROUND_TRIP_MS = 1.0
MAX_ROUND_TRIP_MS = 1.5
"""The limit for the mean round trip under load."""
MAX_RELAY_CORES = 0.5
MIN_BATCH_FACTOR = 10
"""A batch is this many times the jobs in flight, or it would measure mostly its start and end."""
LONE_JOBS_PER_S = 20
"""The number of latency samples in a turn, for each of its `--seconds`."""
IDLE_PINGS_S = 0.5
MAX_SETTLE_S = 0.2
POLL_S = 0.02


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

    @property
    def fetched_jobs(self) -> int:
        """How many jobs busy workers hold at most."""
        return self.concurrency * self.prefetch_multiplier


_CELERY = f"{rates.__name__}.celery_application"
_RQ = f"{rates.__name__}.rq_application"
_SIDEKIQ = str(Path(rates.__file__).with_name("sidekiq_application.rb"))
_BULLMQ = ("node", str(Path(rates.__file__).with_name("bullmq_application.js")))


def _celery(name: str, *variables: str, prefetch_multiplier: int = 4) -> Library:
    options = ("--concurrency=4", f"--prefetch-multiplier={prefetch_multiplier}")
    return Library(
        name,
        (*PYTHON, _CELERY),
        (*PYTHON, "celery", f"--app={_CELERY}", "worker", *options),
        prefetch_multiplier=prefetch_multiplier,
        has_transport=True,
        variables=variables,
    )


LIBRARIES = {
    "celery": _celery("Celery"),
    "celery-results": _celery("Celery with results", "JOBS_RESULTS=1"),
    "celery-prefetch-1": _celery("Celery with prefetch multiplier 1", prefetch_multiplier=1),
    "rq": Library(
        "RQ",
        (*PYTHON, _RQ),
        (*PYTHON, "rq.cli", "worker", "-c", _RQ, "--worker-class=rq.SimpleWorker", "--quiet"),
        workers=4,
        warm_up_jobs=60,
    ),
    "sidekiq": Library(
        "Sidekiq",
        ("ruby", _SIDEKIQ),
        ("sidekiq", f"--require={_SIDEKIQ}", "--concurrency=10"),
        concurrency=10,
        senders=20,  # so that the producer's round trips are not the limit
        warm_up_jobs=600,
    ),
    **{
        f"bullmq-{concurrency}": Library(
            f"BullMQ with concurrency {concurrency}",
            _BULLMQ,
            (*_BULLMQ, "work", str(concurrency)),
            concurrency=concurrency,
            head_start=2 * (concurrency - 1),
            senders=max(4, concurrency),
            warm_up_jobs=1500,  # Node.js needs many jobs to compile its hot code
            others=(Redis, Postgres),
        )
        for concurrency in (1, 32)
    },
}
ROWS = [row for name in LIBRARIES for row in (name, f"{name}-backlog")]


def check_installed(library: Library, backends: Sequence[Backend]) -> None:
    """Raises `NotInstalledError` if a program that the library's measurement needs is missing."""
    find_compiler()
    find_ping()
    redis_program("redis-server")
    find_program(library.worker[:1], f"{library.worker[0]}: run `make test-programs bench-jobs`")
    if any(isinstance(each, Postgres) for each in backends):
        postgres_program("postgres")
        if not (INSTALLED / "node_modules/pg").exists():
            raise NotInstalledError("node-postgres: run `make bench-jobs`")


# ------------------------------------------------------------------ measuring


@dataclass
class Result:
    """The samples of one row on one system."""

    system: str
    # One sample for each turn:
    jobs_per_s: list[float] = field(default_factory=list)
    servers_us: list[float] = field(default_factory=list)
    proxy_us: list[float] = field(default_factory=list)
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
        environment = os.environ | {
            **SEARCH_PATHS,
            **backend.start(network, has_transport=library.has_transport),
            "JOBS_SENDERS": str(library.senders),
            "JOBS_GATE": str(self._gate),
            PATH_VARIABLE: str(self._ledger.path),
        }

        def start(name: str, command: Sequence[str]) -> subprocess.Popen[bytes]:
            # `program_of` replaces PYTHONPATH, so the applications are found through the directory.
            program = program_of(backend.version, command)
            command = ("env", f"--chdir={ROOT}", *library.variables, *program)
            return start_logged(self._host, name, *command, env=environment, stdin=subprocess.PIPE)

        self._producer = start("producer", library.producer)
        self._workers = [start("worker", library.worker) for _ in range(library.workers)]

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

    def _measure(self, result: Result, *, queued: int, sent: int) -> None:
        """Measures the workers on jobs that are queued beforehand, and jobs sent meanwhile."""
        backend, relay, first_job = self._backend, self._relay, self._next_job
        if queued:
            self._fill_queue(queued)
        with relay.pinging(result.loaded_round_trips_ms):
            servers_s, proxy_s, relay_s = backend.servers_cpu_s, backend.proxy_cpu_s, relay.cpu_s
            self._gate.unlink(missing_ok=True)
            sent_jobs = self._send(sent)
            self._wait_for_all("ran")
            time.sleep(MAX_SETTLE_S)  # acknowledgements and the followers' work count too
            servers_s, proxy_s = backend.servers_cpu_s - servers_s, backend.proxy_cpu_s - proxy_s
            relay_s = relay.cpu_s - relay_s
        calls_s = self._ledger.times_s("called", sent_jobs)
        runs_s = self._ledger.times_s("ran", range(first_job, self._next_job))
        count, seconds = queued + sent, runs_s[-1] - min(calls_s + runs_s)
        result.jobs_per_s.append(count / seconds)
        result.servers_us.append(servers_s / count * 1e6)
        result.proxy_us.append(proxy_s / count * 1e6)
        result.relay_cores.append(relay_s / seconds)
        if sent:
            result.producer_shares.append((calls_s[-1] - calls_s[0]) / seconds)
        report(f"  {result.system}{'' if sent else ', backlog'}: {count / seconds:,.0f}/s")

    def _fill_queue(self, count: int) -> None:
        """Closes the gate, and leaves this many jobs in the queue behind fully busy workers."""
        self._gate.touch()
        jobs = self._send(self._library.fetched_jobs + count)
        self._wait_for_all("called")
        self._wait(lambda: self._ledger.count("started", jobs) == self._library.concurrency)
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

    def _send(self, count: int) -> range:
        jobs = range(self._next_job, self._next_job + count)
        self._next_job = jobs.stop
        self._producer.stdin.write(b"".join(b"%d\n" % job for job in jobs))
        self._producer.stdin.flush()
        return jobs

    def _wait_for_all(self, event: str) -> None:
        self._wait(lambda: len(self._ledger.lines(event)) == self._next_job)

    def _wait(self, is_recorded: Callable[[], bool]) -> None:
        def check() -> bool:
            if any(process.poll() is not None for process in (self._producer, *self._workers)):
                raise RuntimeError(f"a producer or worker has exited; see {self._host.directory}")
            self._ledger.read()
            return is_recorded()

        wait_for(check, f"the jobs in {self._host.directory}", POLL_S)


@contextlib.contextmanager
def deployed(library: Library, backend: Backend, directory: Path) -> Iterator[Deployment]:
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(backend.host_count, directory)) as network:
        try:
            yield Deployment(library, backend, network)
        finally:
            backend.stop()


def measure(
    name: str, backends: Sequence[Backend], arguments: argparse.Namespace
) -> dict[str, list[Result]]:
    """Returns the results of a library's selected rows, by title."""
    library, seconds = LIBRARIES[name], arguments.seconds
    directory = arguments.directory.absolute() / name
    with contextlib.ExitStack() as stack:
        deployments = [
            stack.enter_context(deployed(library, backend, directory / f"system-{number}"))
            for number, backend in enumerate(backends, start=1)
        ]
        slowest = min(each.warm_up(library.warm_up_jobs) for each in deployments)
        in_flight = max(library.senders, library.fetched_jobs)
        count = max(MIN_BATCH_FACTOR * in_flight, round(slowest * seconds))
        for number in range(arguments.rounds):
            report(f"{library.name}, round {number + 1}")
            for each in deployments[:: -1 if number % 2 else 1]:
                if name in arguments.rows:
                    each.measure_throughput(count)
                    each.measure_latency(math.ceil(LONE_JOBS_PER_S * seconds))
                if f"{name}-backlog" in arguments.rows:
                    each.measure_backlog(count)
    rows = {
        library.name: [each.result for each in deployments],
        f"{library.name}, backlog": [each.backlog_result for each in deployments],
    }
    return {title: results for title, results in rows.items() if results[0].jobs_per_s}


# ------------------------------------------------------------------ the tables


def p99(samples: Sequence[float]) -> float:
    return statistics.quantiles(samples, n=100, method="inclusive")[-1]


def comparison_cells(ours: Result, theirs: Result) -> list[dict[str, str]]:
    """Returns one row of each table, by heading. A pair of figures starts with ours."""
    both = (ours, theirs)
    median, mean = statistics.median, statistics.fmean

    def pair(figures: Iterator[float], decimals: int) -> str:
        return " / ".join(f"{figure:,.{decimals}f}" for figure in figures)

    speed = {
        "jobs per second": pair((median(each.jobs_per_s) for each in both), 0),
        "ratio": format_ratio(ours.jobs_per_s, theirs.jobs_per_s),
    }
    if ours.latencies_ms:
        speed |= {
            "producer busy, %": pair((median(each.producer_shares) * 100 for each in both), 0),
            "p50, ms": pair((median(each.latencies_ms) for each in both), 1),
            "p99, ms": pair((p99(each.latencies_ms) for each in both), 1),
            "ratio of p50": format_ratio(ours.median_latencies_ms, theirs.median_latencies_ms),
        }
    cpu = {
        "server CPU, µs": pair((mean(each.servers_us) for each in both), 0),
        "ratio of the servers' CPU time": format_ratio(ours.servers_us, theirs.servers_us),
        "proxy CPU, µs": pair((mean(each.proxy_us) for each in both if any(each.proxy_us)), 0),
    }
    relay = {
        "idle round trip, ms": pair((mean(each.idle_round_trips_ms) for each in both), 2),
        "round trip under load, ms": pair((mean(each.loaded_round_trips_ms) for each in both), 2),
        "p99 under load, ms": pair((p99(each.loaded_round_trips_ms) for each in both), 2),
        "relay's CPU, % of a core": pair((max(each.relay_cores) * 100 for each in both), 0),
    }
    return [speed, cpu, relay]


def format_tables(results: dict[str, list[Result]]) -> str:
    """Returns tables that compare each library's first system with its other systems."""
    rows = {
        f"{library} vs. {theirs.system}": comparison_cells(ours, theirs)
        for library, (ours, *others) in results.items()
        for theirs in others
    }
    tables = []
    for table in zip(*rows.values(), strict=True):
        headings = max(table, key=len)  # a backlog has no latency
        lines = (
            [name, *(cells.get(heading, "") for heading in headings)]
            for name, cells in zip(rows, table, strict=True)
        )
        tables.append(format_table(["Quorate / other system", *headings], lines))
    return "\n\n".join(tables)


def choose_backends(library: Library, against: str | None, beside: Sequence[str]) -> list[Backend]:
    others = [kind() for kind in library.others if kind.name in beside or not (beside or against)]
    return [Quorate(), *others, *([Quorate(against)] if against else [])]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", default=ROWS, metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument(
        "--beside",
        action="append",
        default=[],
        choices=(Redis.name, Postgres.name),
        help="compare with this system (default: both, or neither with --against)",
    )
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=1.5, help="rough duration of a batch")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "run/job-rates")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    backends = {
        name: choose_backends(LIBRARIES[name], arguments.against, arguments.beside)
        for name in (row.removesuffix("-backlog") for row in arguments.rows)
    }
    exit_if_impossible()
    try:
        for name, systems in backends.items():
            if len(systems) == 1:
                parser.error(f"{name} does not run on {arguments.beside[0]}")
            check_installed(LIBRARIES[name], systems)
    except NotInstalledError as error:
        sys.exit(f"a program is missing: {error}")
    results = {}
    try:
        for name, systems in backends.items():
            results |= measure(name, systems, arguments)
    finally:  # an interrupted run keeps its finished rows
        print(format_tables(results), end="\n\n")
    limits = f"a mean round trip of {MAX_ROUND_TRIP_MS} ms and {MAX_RELAY_CORES:.0%} of a core"
    if any(result.is_relay_limiting for each in results.values() for result in each):
        sys.exit(f"The relay exceeded its limits, {limits}. Run as root, on an idle machine.")
    print(f"The relay was not the bottleneck: it stayed within {limits}.")


if __name__ == "__main__":
    main()
