"""Counts the jobs that Sidekiq, BullMQ, Celery and RQ lose or repeat while servers fail.

    python -m benchmarks.jobs [--jobs 20000] [--rounds 2] [--late-s 8] [--nodes VERSION]
        [--directory build/run/jobs] [ROW ...]

`make bench-jobs` installs the programs and runs all rows. It needs Node.js, Sidekiq 6 (Debian's
`ruby-sidekiq`), and network name spaces, as `make machines` does. Rows named like `celery-redis`
and `celery-quorate` connect through Sentinel, `celery-proxy` through `quorate proxy`, and
`celery-quorate-once` through `quorate.Redis`.

A row first measures the rate without faults, with a tenth as many jobs. Then a producer spreads the
jobs over the schedule of faults, which is the same for both systems. In each round, the server in
use and then the leader are killed, frozen and cut off, for 6 s each. A round of `sidekiq-outages`
has instead 10 s without a majority, 10 s without any node, and a script of about 10 s.

The row ends when no job has run for `--late-s`. A job that the program still keeps then is late,
not lost; RQ needs `--late-s 90` to run those. Each fault has one pause: its longest time in which
no job ran. Errors are those of producers and, except for RQ, of workers. The logs of all processes
stay in the directory.

A lost job of Celery is *gone from the data* if the system has forgotten its push, *dropped by its
worker* if a worker had received it, and a *pop in flight* if a `BRPOP` ended without a reply. A job
that ran twice was *sent again* by its producer, *redelivered* by the program, or else had its *pop
rolled back* by the system. Losses of other programs are not traced: all are *gone from the data*.
"""

import argparse
import contextlib
import math
import shutil
import time
from collections import Counter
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
from benchmarks.harness.jobs.schedules import FAILOVERS, OUTAGES, Schedule
from benchmarks.harness.jobs.servers import QuorateServers, RedisServers, Servers
from benchmarks.harness.turns import report
from benchmarks.harness.versions import program_of
from tests.support.networks import Network

from quorate.tools.local_cluster.cluster import QUORATE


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
        return f"{self.program.name}, {system} with {self.program.client}{note}"


ROWS = {
    "sidekiq-redis": Row(programs.sidekiq("Sentinel"), RedisServers),
    "sidekiq-quorate": Row(programs.sidekiq("Sentinel")),
    "sidekiq-proxy": Row(programs.sidekiq("proxy")),
    # The timeouts are those of docs/develop/programs/sidekiq.md.
    "sidekiq-outages": Row(
        programs.sidekiq("proxy", timeout_s=65), schedule=OUTAGES, proxy_options=("--timeout=60",)
    ),
    "bullmq-redis": Row(programs.bullmq("Sentinel"), RedisServers),
    "bullmq-quorate": Row(programs.bullmq("Sentinel")),
    "bullmq-proxy": Row(programs.bullmq("proxy")),
    "celery-redis": Row(programs.celery("Sentinel"), RedisServers),
    "celery-quorate": Row(programs.celery("Sentinel")),
    "celery-proxy": Row(programs.celery("proxy")),
    "celery-quorate-once": Row(programs.celery("quorate.Redis")),
    "rq-redis": Row(programs.rq("Sentinel"), RedisServers),
    "rq-quorate": Row(programs.rq("Sentinel")),
    "rq-quorate-once": Row(programs.rq("quorate.Redis")),
}
HEADER = """\
| row | lost | late | ran twice | errors | restarts | pause, p90 | longest | jobs/s |
|---|---|---|---|---|---|---|---|---|"""

WARM_UP_JOBS = 50
WARM_UP_S = 2.0
RATE_SHARE = 10


def wait_for_late_jobs(ledger: Ledger, jobs: range, late_s: float) -> None:
    """Returns when no job has run for `late_s`."""
    last_run_s = now_s()
    while (rest_s := last_run_s + late_s - now_s()) > 0:
        time.sleep(rest_s)
        ledger.read()
        last_run_s = max([last_run_s, *ledger.times_s("ran", jobs)])


def measure(name: str, arguments: argparse.Namespace) -> str:
    """Returns a row of the table."""
    row, count = ROWS[name], arguments.jobs
    program, schedule = row.program, row.schedule.repeated(arguments.rounds)
    directory = arguments.directory.absolute() / name
    jobs = range(count)
    timed = range(jobs.stop, jobs.stop + max(1, count // RATE_SHARE))
    warm_up = range(timed.stop, timed.stop + WARM_UP_JOBS)
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(4, directory)) as network:
        servers = row.system(network)
        for host in servers.hosts:
            host.node_program = arguments.nodes
        servers.start()
        if program.client == "proxy":
            servers.start_proxy(*row.proxy_options)
        ledger = Ledger(directory / "ledger")
        with Supervisor(program, servers, ledger, traces_losses=True) as supervisor:
            run_without_faults(supervisor, ledger, warm_up, WARM_UP_S)
            run_without_faults(supervisor, ledger, timed, 0)
            producer = supervisor.produce(jobs, schedule.seconds)
            wait_for_event(ledger, "accepted", jobs, 1)
            faults_s = schedule.inject(servers)
            finish(producer)
            wait_for_late_jobs(ledger, jobs, arguments.late_s)
        finish(supervisor.inspect())
    ledger.read()
    assert ledger.count("accepted", jobs) == count
    pauses_s = ledger.pauses_s(jobs, faults_s)
    report(f"{name}: seconds of each pause: {' '.join(f'{each:.2f}' for each in pauses_s)}")
    outcomes = {
        "lost": ledger.lost(jobs, pops_plainly=program.pops_plainly),
        "late": ledger.held(jobs),
        "ran twice": ledger.repeated(jobs),
    }
    for outcome, causes in outcomes.items():
        report(f"{name}: {outcome}: {by_cause(causes)}")
    cells = (
        row.title,
        *(f"{causes.total():,}" for causes in outcomes.values()),
        f"{ledger.errors:,}",
        str(supervisor.restarts),
        f"{sorted(pauses_s)[math.ceil(0.9 * len(pauses_s)) - 1]:.1f} s",
        f"{max(pauses_s):.1f} s",
        f"{ledger.jobs_per_s(timed):,.0f}",
    )
    return f"| {' | '.join(cells)} |"


def by_cause(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {cause}" for cause, count in counts.most_common()) or "0"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--jobs", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--late-s", type=float, default=8)
    parser.add_argument("--directory", type=Path, default=Path("build/run/jobs"))
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    exit_if_impossible()
    names = arguments.rows or list(ROWS)
    if any(ROWS[name].program.name == "Sidekiq" for name in names) and not shutil.which("sidekiq"):
        parser.error("Sidekiq is missing: apt-get install ruby-sidekiq, or name other rows")
    print(f"{arguments.jobs:,} jobs; waiting {arguments.late_s:g} s for late ones\n\n{HEADER}")
    for name in names:
        print(measure(name, arguments), flush=True)


if __name__ == "__main__":
    main()
