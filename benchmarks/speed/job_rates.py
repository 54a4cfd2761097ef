"""Measures job queues in the recommended setup, beside Redis with Sentinel and PostgreSQL.

    python -m benchmarks.speed.job_rates [--rounds 6] [--seconds 1.5] [--against COMMIT|DIRECTORY]
        [--beside Redis|PostgreSQL] [--zones] [--fsync-delay-ms 0] [--directory build/run/job-rates]
        [celery celery-backlog ...]

Each server and the application have their own network namespace, with a round trip of 1 ms between
any two. Celery uses `quorate.celery`, except in `celery-proxy`. That row and the other libraries
use a proxy on the application's host. Their list of nodes starts with a follower. With `--against`,
another version of the nodes, the proxy and `quorate.celery` (since 0.7.0) replaces Redis and
PostgreSQL, unless `--beside` keeps them. The logs stay in the directory.

With `--zones`, the producer shares a zone with one of Quorate's followers, and the workers with the
other. Each has its own host and proxy, and packets within a zone are not delayed. Both get the same
list of nodes. Redis and PostgreSQL are measured as before: applications use only their primary,
which is in another zone, like Quorate's leader.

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

Three more loads are for Celery:

* `celery-events` and its backlog store results and send task events, as under Flower. A monitor
  process receives the events with Celery's own receiver, and connects as the worker does. The time
  runs until the monitor has all events of the batch. If an event is missing, the run fails.
* `celery-burst`: idle workers have just run 60 short tasks. Then the producer sends one task of
  0.5 s for each child, all at once. The time runs from the first call until all have finished, so a
  lower ratio is better. A turn is the mean of one burst for each 0.5 s of `--seconds`.
* `celery-scheduled`: a new worker waits at the gate until the whole batch is in the queue. The
  tasks have countdowns that end at the same moment. The worker takes, runs and acknowledges them.
  The time starts when the gate opens, and excludes the wait from the last take to that moment.

The *log entries per job* are the growth of the leader's commit index. Like the CPU time, they
include the producer's part, except in a backlog and for scheduled tasks.

A ratio compares turns of the same round, and has a 95% confidence interval. The last table checks
the relay that delays the packets. If the relay may have been the bottleneck, the exit status is 1.

These settings are not the defaults:

* Quorate: TLS for clients and between nodes. The application logs in as a user with an ACL.
* Redis: `REDIS_SETTINGS` in `harness/jobs/servers.py`, which include `appendfsync always`. The
  libraries send no `WAIT`. No TLS and no password.
* PostgreSQL: one standby, `synchronous_standby_names=*`, and the C locale. No TLS and no password.
* Celery: one prefork worker with 4 children, `task_acks_late`, `task_reject_on_worker_lost`, and a
  `visibility_timeout` of 30 s, on every system. `celery-defaults` and `celery-proxy` have none of
  these three settings. `celery-results` adds the result backend; nobody reads the results.
  `celery-prefetch-1` changes the prefetch multiplier from its default of 4. `celery-events` adds
  the backend and `worker_send_task_events`. `celery-burst` has 3 workers with 2 children each.
* RQ: 4 workers with `--quiet` and `result_ttl=0`. They are `SimpleWorker`s, because the default
  class forks for each job, which would hide everything else.
* Sidekiq: one worker with 10 threads, which logs only warnings.
* BullMQ: one worker with a concurrency of 1 or 32, and `removeOnComplete`. On PostgreSQL, each pool
  keeps up to 32 connections open, and `migrate` creates the schema.
* The producer has 4 calls in flight, but 6 for `celery-burst`, 20 for Sidekiq (with as many
  connections), and 32 for BullMQ with a concurrency of 32.
"""

import argparse
import contextlib
import math
import statistics
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.harness.delay import find_ping
from benchmarks.harness.jobs import rates
from benchmarks.harness.jobs.programs import INSTALLED, PYTHON, exit_if_impossible
from benchmarks.harness.jobs.rates.deployment import (
    LONG_JOB_S,
    MAX_RELAY_CORES,
    MAX_ROUND_TRIP_MS,
    Library,
    Result,
    deployed,
)
from benchmarks.harness.jobs.rates.systems import (
    Backend,
    Postgres,
    Quorate,
    Redis,
    postgres_program,
)
from benchmarks.harness.slow_disk import add_disk_option, slow_down_disk
from benchmarks.harness.systems.load import find_compiler
from benchmarks.harness.systems.other_systems import redis_program
from benchmarks.harness.systems.system import NotInstalledError, find_program
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import OUTPUT, format_ratio, report

MIN_BATCH_FACTOR = 10
"""A batch is this many times the jobs in flight, or it would measure mostly its start and end."""
LONE_JOBS_PER_S = 20
"""The number of latency samples in a turn, for each of its `--seconds`."""
COUNTDOWN_FACTOR = 3
"""The countdown lasts as long as this many batches, so that jobs are taken before they are due."""
IN_ZONES = " in zones"
"""Follows the library's name in a row, because the manual's rows need unique names."""


_CELERY = f"{rates.__name__}.celery_application"
_RQ = f"{rates.__name__}.rq_application"
_SIDEKIQ = str(Path(rates.__file__).with_name("sidekiq_application.rb"))
_BULLMQ = ("node", str(Path(rates.__file__).with_name("bullmq_application.js")))


def _celery(
    name: str, *variables: str, workers: int = 1, children: int = 4, prefetch_multiplier: int = 4
) -> Library:
    options = (f"--concurrency={children}", f"--prefetch-multiplier={prefetch_multiplier}")
    return Library(
        name,
        (*PYTHON, _CELERY),
        (*PYTHON, "celery", f"--app={_CELERY}", "worker", "--hostname=w{number}", *options),
        workers=workers,
        concurrency=workers * children,
        prefetch_multiplier=prefetch_multiplier,
        has_transport=True,
        variables=variables,
        reports_ready=True,
    )


LIBRARIES = {
    "celery": _celery("Celery"),
    "celery-results": _celery("Celery with results", "JOBS_RESULTS=1"),
    "celery-events": _celery(
        "Celery with results and events", "JOBS_RESULTS=1", "JOBS_EVENTS=1"
    )._replace(monitor=(*PYTHON, _CELERY, "monitor")),
    "celery-burst": _celery("Celery with a burst of long tasks", workers=3, children=2)._replace(
        load="burst", senders=6
    ),
    "celery-scheduled": _celery("Celery with scheduled tasks")._replace(load="scheduled"),
    "celery-prefetch-1": _celery("Celery with prefetch multiplier 1", prefetch_multiplier=1),
    "celery-defaults": _celery("Celery with default settings", "JOBS_DEFAULTS=1"),
    "celery-proxy": _celery(
        "Celery with default settings and its own transport", "JOBS_DEFAULTS=1"
    )._replace(has_transport=False),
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
ROWS = [
    row
    for name, library in LIBRARIES.items()
    for row in ((name, f"{name}-backlog") if library.load == "batch" else (name,))
]


def check_installed(library: Library, backends: Sequence[Backend]) -> None:
    """Raises `NotInstalledError` if a program that the library's measurement needs is missing."""
    find_compiler()
    find_ping()
    redis_program("redis-server")
    find_program(
        library.worker[:1], f"{library.worker[0]}: run `make install-test-programs bench-jobs`"
    )
    if any(isinstance(each, Postgres) for each in backends):
        postgres_program("postgres")
        if not (INSTALLED / "node_modules/pg").exists():
            raise NotInstalledError("node-postgres: run `make bench-jobs`")


# ------------------------------------------------------------------ measuring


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
                if library.load == "burst":
                    each.measure_bursts(math.ceil(seconds / LONG_JOB_S))
                elif library.load == "scheduled":
                    each.measure_scheduled(count, COUNTDOWN_FACTOR * count / slowest)
                elif name in arguments.rows:
                    each.measure_throughput(count)
                    each.measure_latency(math.ceil(LONE_JOBS_PER_S * seconds))
                if f"{name}-backlog" in arguments.rows:
                    each.measure_backlog(count)
    name = f"{library.name}{IN_ZONES if arguments.zones else ''}"
    rows = {
        name: [each.result for each in deployments],
        f"{name}, backlog": [each.backlog_result for each in deployments],
    }
    return {title: results for title, results in rows.items() if results[0].relay_cores}


# ------------------------------------------------------------------ the tables


def p99(samples: Sequence[float]) -> float:
    return statistics.quantiles(samples, n=100, method="inclusive")[-1]


def comparison_cells(ours: Result, theirs: Result) -> list[dict[str, str]]:
    """Returns one row of each table, by heading. A pair of figures starts with ours.

    A row is empty if the results do not belong in that table.
    """
    both = (ours, theirs)
    median, mean = statistics.median, statistics.fmean

    def pair(figures: Iterator[float], decimals: int) -> str:
        return " / ".join(f"{figure:,.{decimals}f}" for figure in figures)

    relay = {
        "idle round trip, ms": pair((mean(each.idle_round_trips_ms) for each in both), 2),
        "round trip under load, ms": pair((mean(each.loaded_round_trips_ms) for each in both), 2),
        "p99 under load, ms": pair((p99(each.loaded_round_trips_ms) for each in both), 2),
        "relay's CPU, % of a core": pair((max(each.relay_cores) * 100 for each in both), 0),
    }
    if ours.bursts_s:
        burst = {
            "all finished, s": pair((mean(each.bursts_s) for each in both), 2),
            "ratio of the time": format_ratio(ours.bursts_s, theirs.bursts_s),
        }
        return [{}, burst, {}, relay]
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
    logs = [each.log_entries for each in both if any(each.log_entries)]
    costs = {
        "server CPU, µs": pair((mean(each.servers_us) for each in both), 0),
        "ratio of the servers' CPU time": format_ratio(ours.servers_us, theirs.servers_us),
        "proxy CPU, µs": pair((mean(each.proxy_us) for each in both if any(each.proxy_us)), 0),
        "log entries per job": pair(map(mean, logs), 2),
    }
    return [speed, {}, costs, relay]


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
            if cells
        )
        if headings:
            tables.append(format_table(["Quorate / other system", *headings], lines))
    return "\n\n".join(tables)


def choose_backends(
    library: Library, against: str | None, beside: Sequence[str], *, has_zones: bool
) -> list[Backend]:
    others = [kind() for kind in library.others if kind.name in beside or not (beside or against)]
    if against:
        others.append(Quorate(against, has_zones=has_zones))
    return [Quorate(has_zones=has_zones), *others]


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
    parser.add_argument(
        "--zones", action="store_true", help="put the applications in the followers' zones"
    )
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=1.5, help="rough duration of a batch")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "run/job-rates")
    add_disk_option(parser)
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    backends = {
        name: choose_backends(
            LIBRARIES[name], arguments.against, arguments.beside, has_zones=arguments.zones
        )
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
    print(slow_down_disk(arguments.fsync_delay_ms), end="\n\n")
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
