"""Counts the jobs that Sidekiq, BullMQ, Celery and RQ lose or repeat when servers or workers fail.

    python -m benchmarks.speed.jobs [--kill-workers | --kill-proxies] [--runs 3] [--rounds 1]
        [--jobs N] [--job-ms MS] [--late-s 8] [--seed 1] [--nodes VERSION]
        [--directory build/run/jobs] [ROW ...]

`make bench-jobs` installs the libraries and runs all rows. It needs Node.js 26, Sidekiq 6 with
Debian's `ruby-gitlab-sidekiq-fetcher`, and permission to create network namespaces. Rows named
like `celery-redis` and `celery-quorate` connect through Sentinel, `celery-proxy` through `quorate
proxy`, and `celery-quorate-once` through `quorate.Redis`. Each run starts new servers, and a cell
lists the result of each run. The logs of all processes stay in the directory.

**Server faults.** A run first measures the throughput without faults, with a tenth as many jobs.
Then a producer spreads the jobs over the schedule of faults, which is the same for both systems. In
each round, the server in use and then the leader are killed, frozen and partitioned, for 6 s each.
A round of `sidekiq-outages` has instead 10 s without a majority, 10 s without any node, and a
script of about 10 s. A *pause* is a time in which no job ran. The *backlog* is the median number of
waiting jobs at the start of a fault; `--job-ms` raises it. Errors are those of producers and,
except for RQ, of workers.

**Worker kills.** With `--kill-workers`, the servers stay healthy. Each round sends SIGKILL to ten
busy workers, which are replaced at once. In rows with a proxy each worker has its own, and half of
the kills hit that proxy too. A job is *rerun* if it started again because a killed worker was
running or acknowledging it. Any other second run is a *duplicate*.

**Both at once.** The rows `celery-url` and `celery-url-late` run only if you name them. Each round
kills ten prefork workers while the servers fail, and batches of `--jobs` keep the workers busy. The
columns count the tasks by their final state in the result backend.

**Proxy kills.** With `--kill-proxies`, which needs curl, each worker has its own proxy. Each round
sends SIGKILL to ten proxies of busy workers, after delays drawn from `--seed`, and replaces them.
No worker is killed, but some exit by themselves. The producer's proxy stays alive, and gets batches
of `--jobs` until the last kill. A job that has left its queue and never ran is *lost* if no worker
received it. Otherwise it was *dropped* by a worker whose next command failed. Jobs that the library
itself *redelivered* do not count as duplicates. *Recovered* and *unrecovered* are the proxies' own
counts of takes, which are read just before each kill and at the end. An RQ worker sends dozens of
commands per job, so only a few kills in a hundred hit a take.

A run ends when the library has had time to redeliver, and no job has run for `--late-s`. A job that
is still stored then is *stranded*, not lost. After server faults, RQ needs `--late-s 90`.

A lost job of Celery is *gone from the data* if the system has forgotten its push, *dropped by its
worker* if a worker had received it, and a *pop in flight* if a `BRPOP` ended without a reply. A job
that ran twice was *sent again* by its producer, *redelivered* by the program, or else had its *pop
rolled back* by the system. Other losses are not traced: the job was *running on a killed worker*,
or it *never started*.
"""

import argparse
import contextlib
import shutil
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs import programs
from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import (
    Program,
    Supervisor,
    exit_if_impossible,
    finish,
    run_without_faults,
    wait_for_event,
)
from benchmarks.harness.jobs.schedules import (
    FAILOVERS,
    OUTAGES,
    Flood,
    Kills,
    Schedule,
    kill_proxies,
)
from benchmarks.harness.jobs.servers import QuorateServers, RedisServers, Servers
from benchmarks.harness.networks.hosts import Network
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import report
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE


class Row(NamedTuple):
    """A program on a system, under faults."""

    program: Program
    system: type[Servers] = QuorateServers
    schedule: Schedule = FAILOVERS
    proxy_options: tuple[str, ...] = ()

    @property
    def title(self) -> str:
        system = "Redis" if self.system is RedisServers else "Quorate"
        note = ", outages" if self.schedule is OUTAGES else ""
        name, client = self.program.name, self.program.client
        if (name, client) == ("Celery", "quorate.Redis"):
            client = "quorate.celery"
        return f"{name}, {system} with {client}{note}"


ROWS = {
    "sidekiq-redis": Row(programs.sidekiq("Sentinel"), RedisServers),
    "sidekiq-quorate": Row(programs.sidekiq("Sentinel")),
    "sidekiq-proxy": Row(programs.sidekiq("proxy")),
    # The timeouts are those of docs/develop/programs/sidekiq.md.
    "sidekiq-outages": Row(
        programs.sidekiq("proxy", timeout_s=65), schedule=OUTAGES, proxy_options=("--timeout=60",)
    ),
    "sidekiq-fetcher-redis": Row(programs.sidekiq_with_fetcher("Sentinel"), RedisServers),
    "sidekiq-fetcher-proxy": Row(programs.sidekiq_with_fetcher("proxy")),
    "bullmq-redis": Row(programs.bullmq("Sentinel"), RedisServers),
    "bullmq-quorate": Row(programs.bullmq("Sentinel")),
    "bullmq-proxy": Row(programs.bullmq("proxy")),
    "celery-redis": Row(programs.celery("Sentinel"), RedisServers),
    "celery-quorate": Row(programs.celery("Sentinel")),
    "celery-proxy": Row(programs.celery("proxy")),
    "celery-quorate-once": Row(programs.celery("quorate.Redis")),
    "celery-url": Row(programs.celery_with_url(acks_late=False)),
    "celery-url-late": Row(programs.celery_with_url(acks_late=True)),
    "rq-redis": Row(programs.rq("Sentinel"), RedisServers),
    "rq-quorate": Row(programs.rq("Sentinel")),
    "rq-proxy": Row(programs.rq("proxy")),
    "rq-quorate-once": Row(programs.rq("quorate.Redis")),
}

URL_ROWS = ("celery-url", "celery-url-late")
PROXY_KILL_ROWS = ("sidekiq-proxy", "rq-proxy", "celery-proxy")
"""The libraries that lose a job if the reply to a take is lost."""

PROXY_HTTP = "127.0.0.1:9379"
JOBS_PER_ROUND = 5_000
KILLS_PER_ROUND = 10
JOBS_PER_KILL = 100
KILLED_JOB_MS = 100
URL_BATCH_JOBS = 400
URL_JOB_MS = 200
URL_KILL_PAUSE_S = 1.0
FLOOD_BATCH_JOBS = 1_000
FLOOD_JOB_MS = 1
WARM_UP_JOBS = 50
WARM_UP_S = 2.0
RATE_SHARE = 10

Figures = dict[str, str]
"""The results of one run, by column."""


def wait_for_late_jobs(ledger: Ledger, late_s: float) -> None:
    """Returns when no job has run for `late_s`."""
    last_run_s = now_s()
    while (rest_s := last_run_s + late_s - now_s()) > 0:
        time.sleep(rest_s)
        ledger.read()
        last_run_s = max([last_run_s, *(runs[-1].time_s for runs in ledger.lines("ran").values())])


@contextlib.contextmanager
def deployed(
    row: Row, directory: Path, arguments: argparse.Namespace
) -> Iterator[tuple[Servers, Supervisor, Ledger]]:
    """Starts servers and workers. Afterwards, completes the ledger."""
    has_proxy = row.program.client == "proxy"
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(4, directory)) as network:
        servers = row.system(network)
        for host in servers.hosts:
            host.node_program = arguments.nodes
        servers.start()
        if has_proxy:
            servers.start_proxy(f"--listen-http={PROXY_HTTP}", *row.proxy_options)
        ledger = Ledger(directory / "ledger")
        with Supervisor(
            row.program,
            servers,
            ledger,
            traces_losses=True,
            job_s=arguments.job_ms / 1000,
            has_worker_proxies=has_proxy and (arguments.kill_workers or arguments.kill_proxies),
        ) as supervisor:
            warm_up = range(arguments.jobs, arguments.jobs + WARM_UP_JOBS)
            run_without_faults(supervisor, ledger, warm_up, WARM_UP_S)
            yield servers, supervisor, ledger
        finish(supervisor.inspect())
    ledger.read()


def fail_servers(row: Row, directory: Path, arguments: argparse.Namespace) -> Figures:
    jobs, schedule = range(arguments.jobs), row.schedule.repeated(arguments.rounds)
    first_timed = jobs.stop + WARM_UP_JOBS
    timed = range(first_timed, first_timed + max(1, len(jobs) // RATE_SHARE))
    with deployed(row, directory, arguments) as (servers, supervisor, ledger):
        run_without_faults(supervisor, ledger, timed, 0)
        producer = supervisor.produce(jobs, schedule.seconds)
        wait_for_event(ledger, "accepted", jobs, 1)
        faults_s = schedule.inject(servers)
        finish(producer)
        wait_for_late_jobs(ledger, arguments.late_s)
    pauses_s = ledger.pauses_s(jobs, faults_s)
    report(f"  seconds of each pause: {' '.join(f'{each:.2f}' for each in pauses_s)}")
    return harm(row, supervisor, ledger, jobs) | {
        "longest pause, s": f"{max(pauses_s):.1f}",
        "backlog": f"{statistics.median(ledger.backlog(jobs, each) for each in faults_s):.0f}",
        "jobs/s": f"{ledger.jobs_per_s(timed):.0f}",
    }


def kill_workers(row: Row, directory: Path, arguments: argparse.Namespace) -> Figures:
    if row.program.name == "Celery":
        # A busy solo worker takes no tasks, so no kill would fall between a pop and its record.
        row = row._replace(program=programs.celery(row.program.client, forks=True))
    jobs, kills = range(arguments.jobs), Kills(KILLS_PER_ROUND * arguments.rounds)
    with deployed(row, directory, arguments) as (_, supervisor, ledger):
        producer = supervisor.produce(jobs, kills.seconds)
        wait_for_event(ledger, "accepted", jobs, 1)
        kills.inject(supervisor)
        time.sleep(max(0.0, row.program.recovery_s - arguments.late_s))
        finish(producer)
        wait_for_late_jobs(ledger, arguments.late_s)
    return harm(row, supervisor, ledger, jobs) | {"rerun": str(ledger.rerun(jobs))}


def fail_both(row: Row, directory: Path, arguments: argparse.Namespace) -> Figures:
    first_job, kills = arguments.jobs + WARM_UP_JOBS, KILLS_PER_ROUND * arguments.rounds
    with deployed(row, directory, arguments) as (servers, supervisor, ledger):
        flood = Flood(supervisor, ledger, range(first_job, first_job + arguments.jobs))
        with row.schedule.repeating(servers):
            for _ in range(kills):
                time.sleep(URL_KILL_PAUSE_S)
                supervisor.kill_busy_worker(with_proxy=False, keep_up=flood.keep_up)
        time.sleep(row.program.recovery_s)
        flood.finish()
        wait_for_late_jobs(ledger, arguments.late_s)
    jobs = range(first_job, flood.batch.stop)
    states = Counter(ledger.lines("state")[job][0].detail for job in jobs)
    figures = {
        "kills": kills,
        "jobs": len(jobs),
        **{state: states[state] for state in ("SUCCESS", "FAILURE", "PENDING")},
        "started twice": sum(len(ledger.lines("started").get(job, ())) > 1 for job in jobs),
        "restarts": supervisor.restarts,
    }
    return {column: str(count) for column, count in figures.items()}


def fail_proxies(row: Row, directory: Path, arguments: argparse.Namespace) -> Figures:
    first_job = arguments.jobs + WARM_UP_JOBS
    with deployed(row, directory, arguments) as (servers, supervisor, ledger):
        flood = Flood(supervisor, ledger, range(first_job, first_job + arguments.jobs))
        kills = KILLS_PER_ROUND * arguments.rounds
        counters = kill_proxies(supervisor, flood, kills, arguments.seed)
        flood.finish()
        wait_for_late_jobs(ledger, arguments.late_s)
        counters += servers.proxy_counters(PROXY_HTTP)
        for worker in range(row.program.workers):
            counters += supervisor.proxy_counters(worker)
    jobs = range(first_job, flood.batch.stop)
    missed, repeated = ledger.missed(jobs), ledger.repeated(jobs)
    redelivered = repeated.pop("redelivered", 0)
    report(f"  duplicated: {by_cause(repeated)}")
    figures = {
        "jobs": len(jobs),
        "lost": missed["not received"],
        "duplicated": repeated.total(),
        "dropped": missed["received"],
        "still queued": ledger.held(jobs)["queued"],
        "redelivered": redelivered,
        "recovered": counters["recovered_takes"],
        "unrecovered": counters["unrecovered_takes"],
        "restarts": supervisor.restarts,
    }
    return {column: str(count) for column, count in figures.items()}


def harm(row: Row, supervisor: Supervisor, ledger: Ledger, jobs: range) -> Figures:
    """Returns the figures of server faults and worker kills, and reports their causes."""
    assert ledger.count("accepted", jobs) == len(jobs)
    outcomes = {
        "lost": ledger.lost(jobs, pops_plainly=row.program.pops_plainly),
        "stranded": ledger.held(jobs),
        "duplicated": ledger.repeated(jobs),
    }
    for outcome, causes in outcomes.items():
        report(f"  {outcome}: {by_cause(causes)}")
    figures = {outcome: str(causes.total()) for outcome, causes in outcomes.items()}
    return figures | {"errors": str(ledger.errors), "restarts": str(supervisor.restarts)}


def measure(name: str, arguments: argparse.Namespace) -> dict[str, str]:
    """Returns the cells of a row, by column."""
    row, runs = ROWS[name], []
    run, title, kind = fail_servers, row.title, "servers"
    if name in URL_ROWS:
        run, kind = fail_both, "both"
    elif arguments.kill_workers:
        run, title, kind = kill_workers, f"{row.title}, kills", "workers"
    elif arguments.kill_proxies:
        run, title, kind = fail_proxies, f"{row.title}, proxy kills", "proxies"
    for number in range(1, arguments.runs + 1):
        report(f"{name}, run {number}")
        runs.append(run(row, arguments.directory.absolute() / kind / f"{name}-{number}", arguments))
    return {"row": title} | {column: ", ".join(each[column] for each in runs) for column in runs[0]}


def by_cause(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {cause}" for cause, count in counts.most_common()) or "0"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    victims = parser.add_mutually_exclusive_group()
    victims.add_argument("--kill-workers", action="store_true", help="instead of failing servers")
    victims.add_argument("--kill-proxies", action="store_true", help="instead of failing servers")
    parser.add_argument("--seed", type=int, default=1, help="of the moments of proxy kills")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=1, help="of faults in each run")
    parser.add_argument("--jobs", type=int, help="default: 5,000 per round, or 1,000 with kills")
    parser.add_argument("--job-ms", type=float, help="default: 0, or 100 with worker kills")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--late-s", type=float, default=8)
    parser.add_argument("--directory", type=Path, default=Path("build/run/jobs"))
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    if arguments.kill_proxies:
        arguments.rows = arguments.rows or list(PROXY_KILL_ROWS)
        arguments.jobs = FLOOD_BATCH_JOBS if arguments.jobs is None else arguments.jobs
        arguments.job_ms = FLOOD_JOB_MS if arguments.job_ms is None else arguments.job_ms
        if not set(arguments.rows) <= set(PROXY_KILL_ROWS):
            parser.error(f"--kill-proxies has only the rows {', '.join(PROXY_KILL_ROWS)}")
    if set(arguments.rows) & set(URL_ROWS):
        arguments.jobs = arguments.jobs or URL_BATCH_JOBS
        arguments.job_ms = arguments.job_ms or URL_JOB_MS
        if not set(arguments.rows) <= set(URL_ROWS):
            parser.error(f"run {' and '.join(URL_ROWS)} without other rows")
    kills = arguments.kill_workers or arguments.kill_proxies
    if arguments.jobs is None:
        per_round = KILLS_PER_ROUND * JOBS_PER_KILL if kills else JOBS_PER_ROUND
        arguments.jobs = arguments.rounds * per_round
    if arguments.job_ms is None:
        arguments.job_ms = KILLED_JOB_MS if kills else 0
    if min(arguments.runs, arguments.rounds, arguments.jobs) < 1:
        parser.error("--runs, --rounds and --jobs must be at least 1")
    if kills and arguments.job_ms <= 0:
        parser.error("a kill can only hit jobs that take time: raise --job-ms")
    if not arguments.rows:
        names = [name for name in ROWS if name not in URL_ROWS]
        arguments.rows = [name for name in names if not kills or ROWS[name].schedule is FAILOVERS]
    if any(name.startswith("sidekiq") for name in arguments.rows) and not programs.has_sidekiq():
        parser.error(f"{programs.SIDEKIQ_MISSING}, or name other rows")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    exit_if_impossible()
    unit = "batch" if arguments.kill_proxies or arguments.rows[0] in URL_ROWS else "run"
    print(f"{arguments.jobs:,} jobs of {arguments.job_ms:g} ms in each {unit}\n")
    for number, name in enumerate(arguments.rows):
        cells = measure(name, arguments)
        table = format_table(list(cells), [list(cells.values())])
        print(table.splitlines()[-1] if number else table, flush=True)


if __name__ == "__main__":
    main()
