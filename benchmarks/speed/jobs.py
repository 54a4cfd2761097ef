"""Counts the jobs that Celery, RQ and BullMQ lose or repeat while servers are killed and cut off.

    python -m benchmarks.jobs [--jobs 20000] [--late-s 8] [--directory build/run/jobs] [ROW ...]

`make bench-jobs` installs the programs and runs all rows. It needs Node.js, `redis-server`, and
network name spaces, as `make machines` does. A row is named like `celery-redis`, `rq-quorate` or
`rq-quorate-once`; the last connects through `quorate.Redis`, the others through Sentinel.

A row first measures the rate without faults, with a tenth as many jobs. Then a producer spreads the
jobs over the schedule of faults, which is the same for both systems. The row ends when no job has
run for `--late-s`. A job that the program still keeps then is late, not lost; RQ needs
`--late-s 90` to run those. The logs of all processes stay in the directory.

A lost job of Celery is *gone from the data* if the system has forgotten its push, *dropped by its
worker* if a worker had received it, and a *pop in flight* if a `BRPOP` ended without a reply. A job
that ran twice was *sent again* by its producer, *redelivered* by the program, or else had its *pop
rolled back* by the system.
"""

import argparse
import contextlib
import shutil
import time
from collections import Counter
from pathlib import Path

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
from benchmarks.harness.jobs.servers import QuorateServers, RedisServers, Servers
from tests.support.networks import Network

ROWS: dict[str, tuple[Program, type[Servers]]] = {
    "celery-redis": (programs.celery("Sentinel"), RedisServers),
    "celery-quorate": (programs.celery("Sentinel"), QuorateServers),
    "celery-quorate-once": (programs.celery("quorate.Redis"), QuorateServers),
    "rq-redis": (programs.rq("Sentinel"), RedisServers),
    "rq-quorate": (programs.rq("Sentinel"), QuorateServers),
    "rq-quorate-once": (programs.rq("quorate.Redis"), QuorateServers),
    "bullmq-redis": (programs.bullmq(), RedisServers),
    "bullmq-quorate": (programs.bullmq(), QuorateServers),
}
HEADER = """\
| program | system | client | lost | late | ran twice | restarts | longest pause | jobs/s |
|---|---|---|---|---|---|---|---|---|"""

LEAD_S = 3.0
FAULT_S = 6.0
CALM_S = 6.0
FAULTS = 4
WARM_UP_JOBS = 50
WARM_UP_S = 2.0
RATE_SHARE = 10


def inject_faults(servers: Servers) -> None:
    """On Redis, the server in use and the leader are both the master."""
    start_s = now_s() + LEAD_S
    schedule = [
        (fault, choose)
        for choose in (servers.in_use, servers.leader)
        for fault in (servers.killed, servers.cut_off)
    ]
    assert len(schedule) == FAULTS
    for number, (fault, choose) in enumerate(schedule):
        time.sleep(max(0.0, start_s + number * (FAULT_S + CALM_S) - now_s()))
        with fault(choose()):
            time.sleep(FAULT_S)


def wait_for_late_jobs(ledger: Ledger, jobs: range, late_s: float) -> None:
    """Returns when no job has run for `late_s`."""
    last_run_s = now_s()
    while (rest_s := last_run_s + late_s - now_s()) > 0:
        time.sleep(rest_s)
        ledger.read()
        last_run_s = max([last_run_s, *ledger.times_s("ran", jobs)])


def measure(row: str, count: int, late_s: float, directory: Path) -> str:
    """Returns a row of the table."""
    program, system = ROWS[row]
    jobs = range(count)
    timed = range(jobs.stop, jobs.stop + max(1, count // RATE_SHARE))
    warm_up = range(timed.stop, timed.stop + WARM_UP_JOBS)
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(4, directory)) as network:
        servers = system(network)
        servers.start()
        ledger = Ledger(directory / "ledger")
        with Supervisor(program, servers, ledger, traces_losses=True) as supervisor:
            run_without_faults(supervisor, ledger, warm_up, WARM_UP_S)
            run_without_faults(supervisor, ledger, timed, 0)
            producer = supervisor.produce(jobs, LEAD_S + FAULTS * (FAULT_S + CALM_S))
            wait_for_event(ledger, "accepted", jobs, 1)
            inject_faults(servers)
            finish(producer)
            wait_for_late_jobs(ledger, jobs, late_s)
        finish(supervisor.inspect())
    ledger.read()
    assert ledger.count("accepted", jobs) == count
    cells = (
        *(program.name, servers.name, program.client),
        by_cause(ledger.lost(jobs, pops_plainly=program.pops_plainly)),
        by_cause(ledger.held(jobs)),
        by_cause(ledger.repeated(jobs)),
        str(supervisor.restarts),
        f"{ledger.longest_pause_s(jobs):.1f} s",
        f"{ledger.jobs_per_s(timed):,.0f}",
    )
    return f"| {' | '.join(cells)} |"


def by_cause(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {cause}" for cause, count in counts.most_common()) or "0"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--jobs", type=int, default=20_000)
    parser.add_argument("--late-s", type=float, default=8)
    parser.add_argument("--directory", type=Path, default=Path("build/run/jobs"))
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    exit_if_impossible()
    print(f"{arguments.jobs:,} jobs; waiting {arguments.late_s:g} s for late ones\n\n{HEADER}")
    for row in arguments.rows or ROWS:
        directory = arguments.directory.absolute() / row
        print(measure(row, arguments.jobs, arguments.late_s, directory), flush=True)


if __name__ == "__main__":
    main()
