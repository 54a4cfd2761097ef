"""Measures job queues in the recommended setup, beside Redis with Sentinel and PostgreSQL.

    python -m benchmarks.job_rates [--rounds 8] [--seconds 1.5] [--against COMMIT|DIRECTORY]
        [--directory build/run/job-rates] [celery rq sidekiq bullmq-1 bullmq-32]

Each server and the application have their own network namespace, with a round trip of 1 ms between
any two. Celery uses `quorate.celery`, and the other libraries use a proxy on the application's
host. With `--against`, another version of the nodes, the proxy and `quorate.celery` replaces Redis
and PostgreSQL. The logs stay in the directory.

Jobs do nothing. All systems for one library run together, and take turns. A turn measures:

* Throughput: a producer enqueues a batch of jobs, with one call per job, while the workers run
  them. The time runs from the first call to the start of the last job. All systems get the same
  batch, which takes the slowest system about `--seconds`. CPU time is measured for this batch.
* Latency: the producer enqueues lone jobs for idle workers. The time runs from the start of the
  call to the start of the job.

A ratio compares turns of the same round, and has a 95% confidence interval. The last table checks
the relay that delays the packets. If the relay may have been the bottleneck, the exit status is 1.

These settings are not the defaults:

* Quorate: TLS for clients and between nodes. The application logs in as a user with an ACL.
* Redis: `REDIS_SETTINGS` and `SENTINEL_SETTINGS` in `harness/jobs/servers.py`, which include
  `appendfsync always`. The libraries send no `WAIT`. No TLS and no password.
* PostgreSQL: one standby, `synchronous_standby_names=*`, and the C locale. No TLS and no password.
* Celery: one prefork worker with 4 children, `task_acks_late`, `task_reject_on_worker_lost`, and a
  `visibility_timeout` of 30 s.
* RQ: 4 workers with `--quiet` and `result_ttl=0`. They are `SimpleWorker`s, because the default
  class forks for each job, which would hide everything else.
* Sidekiq: one worker with 10 threads, which logs only warnings.
* BullMQ: one worker with a concurrency of 1 or 32, and `removeOnComplete`. On PostgreSQL, each pool
  keeps up to 32 connections open, and `migrate` creates the schema.
* The producer has 4 calls in flight, or 32 for BullMQ with a concurrency of 32.
"""

import argparse
import contextlib
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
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
MIN_JOBS_PER_SENDER = 10
"""A smaller batch would measure mostly its start and its end."""
LONE_JOBS = 30
"""The number of latency samples in a turn."""
IDLE_PINGS_S = 0.5
MAX_SETTLE_S = 0.2
POLL_S = 0.02


class Library(NamedTuple):
    """A job library, and the commands that run it."""

    name: str
    producer: tuple[str, ...]
    worker: tuple[str, ...]
    workers: int = 1
    senders: int = 4
    """How many calls the producer has in flight."""
    warm_up_jobs: int = 200
    has_transport: bool = False
    """Whether it connects to Quorate without the proxy."""
    others: tuple[type[Backend], ...] = (Redis,)


_CELERY = f"{rates.__name__}.celery_application"
_RQ = f"{rates.__name__}.rq_application"
_SIDEKIQ = str(Path(rates.__file__).with_name("sidekiq_application.rb"))
_BULLMQ = ("node", str(Path(rates.__file__).with_name("bullmq_application.js")))
LIBRARIES = {
    "celery": Library(
        "Celery",
        (*PYTHON, _CELERY),
        (*PYTHON, "celery", f"--app={_CELERY}", "worker", "--concurrency=4"),
        has_transport=True,
    ),
    "rq": Library(
        "RQ",
        (*PYTHON, _RQ),
        (*PYTHON, "rq.cli", "worker", "-c", _RQ, "--worker-class=rq.SimpleWorker", "--quiet"),
        workers=4,
    ),
    "sidekiq": Library(
        "Sidekiq", ("ruby", _SIDEKIQ), ("sidekiq", f"--require={_SIDEKIQ}", "--concurrency=10")
    ),
    **{
        f"bullmq-{concurrency}": Library(
            f"BullMQ with concurrency {concurrency}",
            _BULLMQ,
            (*_BULLMQ, "work", str(concurrency)),
            senders=max(4, concurrency),
            warm_up_jobs=1500,  # Node.js needs many jobs to compile its hot code
            others=(Redis, Postgres),
        )
        for concurrency in (1, 32)
    },
}


def check_installed(library: Library) -> None:
    """Raises `NotInstalledError` if a program that the library's measurement needs is missing."""
    find_compiler()
    find_ping()
    redis_program("redis-server")
    find_program(library.worker[:1], f"{library.worker[0]}: run `make test-programs bench-jobs`")
    if Postgres in library.others:
        postgres_program("postgres")
        if not (INSTALLED / "node_modules/pg").exists():
            raise NotInstalledError("node-postgres: run `make bench-jobs`")


# ------------------------------------------------------------------ measuring


@dataclass
class Result:
    """The samples of one library on one system."""

    system: str
    # One sample for each turn:
    jobs_per_s: list[float] = field(default_factory=list)
    servers_us: list[float] = field(default_factory=list)
    proxy_us: list[float] = field(default_factory=list)
    relay_cores: list[float] = field(default_factory=list)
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
        self._backend = backend
        self._host = network.hosts[-1]
        self._ledger = Ledger(self._host.directory / "ledger")
        self._next_job = 0
        self._relay = Relay(network, ROUND_TRIP_MS)
        with self._relay.pinging(self.result.idle_round_trips_ms):
            time.sleep(IDLE_PINGS_S)
        environment = os.environ | {
            **SEARCH_PATHS,
            **backend.start(network, has_transport=library.has_transport),
            "JOBS_SENDERS": str(library.senders),
            PATH_VARIABLE: str(self._ledger.path),
        }

        def start(name: str, command: Sequence[str]) -> subprocess.Popen[bytes]:
            # `program_of` replaces PYTHONPATH, so the applications are found through the directory.
            command = ("env", f"--chdir={ROOT}", *program_of(backend.version, command))
            return start_logged(self._host, name, *command, env=environment, stdin=subprocess.PIPE)

        self._producer = start("producer", library.producer)
        self._workers = [start("worker", library.worker) for _ in range(library.workers)]

    def warm_up(self, count: int) -> float:
        """Runs this many jobs, and returns the throughput of the second half."""
        self._run(count // 2)
        return count // 2 / self._run(count // 2)

    def take_turn(self, count: int) -> None:
        result, backend, relay = self.result, self._backend, self._relay
        with relay.pinging(result.loaded_round_trips_ms):
            servers_s, proxy_s, relay_s = backend.servers_cpu_s, backend.proxy_cpu_s, relay.cpu_s
            seconds = self._run(count)
            result.servers_us.append((backend.servers_cpu_s - servers_s) / count * 1e6)
            result.proxy_us.append((backend.proxy_cpu_s - proxy_s) / count * 1e6)
            result.relay_cores.append((relay.cpu_s - relay_s) / seconds)
        result.jobs_per_s.append(count / seconds)
        latencies_ms = [self._run(1) * 1000 for _ in range(LONE_JOBS)]
        result.latencies_ms += latencies_ms
        result.median_latencies_ms.append(statistics.median(latencies_ms))
        report(
            f"  {result.system}: {count / seconds:,.0f}/s, {result.median_latencies_ms[-1]:.1f} ms"
        )

    def _run(self, count: int) -> float:
        """Runs new jobs, and returns the seconds from the first call to the last job's start."""
        jobs = range(self._next_job, self._next_job + count)
        self._next_job = jobs.stop
        self._producer.stdin.write(b"".join(b"%d\n" % job for job in jobs))
        self._producer.stdin.flush()
        wait_for(lambda: self._count_runs() == jobs.stop, "a batch of jobs", POLL_S)
        last_s = self._ledger.times_s("ran", jobs)[-1]
        seconds = last_s - self._ledger.times_s("called", jobs)[0]
        # Let the workers become idle. Finishing a job takes about as long as receiving one.
        time.sleep(max(0.0, last_s + min(2 * seconds, MAX_SETTLE_S) - now_s()))
        return seconds

    def _count_runs(self) -> int:
        if any(process.poll() is not None for process in (self._producer, *self._workers)):
            raise RuntimeError(f"a producer or worker has exited; see {self._host.directory}")
        self._ledger.read()
        return len(self._ledger.lines("ran"))


@contextlib.contextmanager
def deployed(library: Library, backend: Backend, directory: Path) -> Iterator[Deployment]:
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(backend.host_count, directory)) as network:
        try:
            yield Deployment(library, backend, network)
        finally:
            backend.stop()


def measure(
    library: Library, backends: Sequence[Backend], directory: Path, *, rounds: int, seconds: float
) -> list[Result]:
    with contextlib.ExitStack() as stack:
        deployments = [
            stack.enter_context(deployed(library, backend, directory / f"system-{number}"))
            for number, backend in enumerate(backends, start=1)
        ]
        slowest = min(each.warm_up(library.warm_up_jobs) for each in deployments)
        count = max(MIN_JOBS_PER_SENDER * library.senders, round(slowest * seconds))
        for number in range(rounds):
            report(f"{library.name}, round {number + 1}")
            for each in deployments[:: -1 if number % 2 else 1]:
                each.take_turn(count)
    return [each.result for each in deployments]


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
        "p50, ms": pair((median(each.latencies_ms) for each in both), 1),
        "p99, ms": pair((p99(each.latencies_ms) for each in both), 1),
        "ratio of p50": format_ratio(ours.median_latencies_ms, theirs.median_latencies_ms),
    }
    cpu = {
        "µs of the servers": pair((mean(each.servers_us) for each in both), 0),
        "ratio of the servers' CPU time": format_ratio(ours.servers_us, theirs.servers_us),
        "µs of the proxy": pair((mean(each.proxy_us) for each in both if any(each.proxy_us)), 0),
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
        f"{library}, beside {theirs.system}": comparison_cells(ours, theirs)
        for library, (ours, *others) in results.items()
        for theirs in others
    }
    return "\n\n".join(
        format_table(
            ["Quorate / other system", *table[0]],
            ([name, *cells.values()] for name, cells in zip(rows, table, strict=True)),
        )
        for table in zip(*rows.values(), strict=True)
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("libraries", nargs="*", metavar="LIBRARY", help=", ".join(LIBRARIES))
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--seconds", type=float, default=1.5, help="rough duration of a batch")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "run/job-rates")
    arguments = parser.parse_args()
    if unknown := set(arguments.libraries) - set(LIBRARIES):
        parser.error(f"no library is named {min(unknown)}; choose from {', '.join(LIBRARIES)}")
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    libraries = {name: LIBRARIES[name] for name in arguments.libraries or LIBRARIES}
    exit_if_impossible()
    try:
        for library in libraries.values():
            check_installed(library)
    except NotInstalledError as error:
        sys.exit(f"a program is missing: {error}")
    results = {}
    turns = {"rounds": arguments.rounds, "seconds": arguments.seconds}
    for name, library in libraries.items():
        others = [kind() for kind in library.others]
        backends = [Quorate(), *([Quorate(arguments.against)] if arguments.against else others)]
        directory = arguments.directory.absolute() / name
        results[library.name] = measure(library, backends, directory, **turns)
    print(format_tables(results), end="\n\n")
    limits = f"a mean round trip of {MAX_ROUND_TRIP_MS} ms and {MAX_RELAY_CORES:.0%} of a core"
    if any(result.is_relay_limiting for each in results.values() for result in each):
        sys.exit(f"The relay exceeded its limits, {limits}. Run as root, on an idle machine.")
    print(f"The relay was not the bottleneck: it stayed within {limits}.")


if __name__ == "__main__":
    main()
