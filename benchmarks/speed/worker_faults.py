"""Checks that six job libraries with default settings survive faults, through the proxy.

    python -m benchmarks.speed.worker_faults [--libraries NAME ...] [--faults NAME ...]
        [--systems NAME ...] [--idle] [--outage killed|majority|frozen] [--successor]
        [--repeat 1] [--parallel 5] [--late-s 60] [--proxy VERSION] [--nodes VERSION]
        [--directory build/run/worker-faults]

`make bench-jobs` installs the libraries and runs all trials. It needs Node.js 26, Sidekiq 6
(Debian's `ruby-sidekiq`) and network namespaces. The libraries are Celery, RQ, Sidekiq, BullMQ,
Dramatiq and arq. Each library is given only the server's address and the worker concurrency. The
Python libraries use redis-py 8, which times out after 5 s. `--libraries arq-redis-5` runs arq with
redis-py 5 instead, which `pip install arq` installs and which has no timeout.

A trial runs one library through one fault, either on three nodes behind `quorate proxy` or on a
single Redis with `appendfsync always`:

    fault          Quorate                                  Redis
    leader-kill    the leader is killed for 6 s             is killed and restarted at once
    outage-6       all nodes are killed for 6 s             is killed for 6 s
    outage-30      all nodes are killed for 30 s            is killed for 30 s
    proxy-restart  the proxy gets SIGTERM and is restarted  gets SIGTERM and is restarted
    sigterm        workers and proxy get SIGTERM together   only the workers get SIGTERM

An outage also includes the time that the servers need to restart, which is a few seconds for
Quorate. `--outage majority` kills only the two followers. `--outage frozen` stops all nodes, and
also Redis, with SIGSTOP. With `--successor`, `proxy-restart` starts the new proxy without waiting
for the old proxy to exit.

When the fault starts, the workers have a backlog and the producer has calls in flight. The
producer keeps sending, but never retries a failed call. One job in ten is scheduled 3 s ahead
(except with RQ), and one in ten fails once (except with RQ and BullMQ, which need a setting to
retry). Three long jobs are running: one ends 2 s into the fault, one fails at that time, and one
outlasts the fault. With `--idle`, the queue is empty and nothing is sent until the fault is over.

A trial ends when all jobs are done, or when no job has run for `--late-s`. The table counts:

    lost        accepted jobs that never finished and are stored nowhere.
    duplicated  jobs that one producer call enqueued twice. The count needs the job to run twice,
                so it misses a duplicate that the library discards.
    stranded    accepted jobs that never finished but are still stored, such as unacknowledged jobs.
    rerun       other jobs that started twice, or that finished and are still stored to run again.
    exits       workers that exited by themselves at least once. They are restarted after 5 s.

A cell is bold if Quorate breaks this rule: no job is lost or duplicated, and no job is stranded or
rerun and no worker exits unless the same happens with Redis. If a worker exits, the exit is judged
instead of the stranded jobs. The exit status is 1 if a trial cannot be completed, or if a cell for
lost jobs, duplicates or exits is bold. Stranded and rerun jobs depend on timing on both systems, so
use `--repeat` to confirm those.

Each trial keeps a directory with the logs of all processes. Start with `trial.log`, which has the
times of the fault and the numbers of the affected jobs.
"""

import argparse
import itertools
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs.defaults.libraries import LIBRARIES, USUAL_LIBRARIES
from benchmarks.harness.jobs.defaults.systems import Options, Outage, Quorate, Redis
from benchmarks.harness.jobs.defaults.trial import Fault, run_trial
from benchmarks.harness.jobs.defaults.verdict import Harm, Outcome, violations
from benchmarks.harness.jobs.programs import exit_if_impossible
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import report
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE

FAULTS = {fault.name.lower().replace("_", "-"): fault for fault in Fault}
SYSTEMS = {"quorate": Quorate, "redis": Redis}

Results = dict[str, list[Outcome | None]]
"""The outcomes of one row's trials, by system. A trial that could not be completed is None."""


class Trial(NamedTuple):
    library: str
    fault: str
    system: str
    repetition: int

    @property
    def name(self) -> str:
        return "-".join(map(str, self))

    @property
    def row_title(self) -> str:
        return f"{LIBRARIES[self.library].name}, {FAULTS[self.fault].value}"


def measure(trial: Trial, options: Options, directory: Path) -> Outcome | None:
    """Runs a trial and reports its outcome. A trial that fails does not stop the other trials."""
    library, system, fault = LIBRARIES[trial.library], SYSTEMS[trial.system], FAULTS[trial.fault]
    try:
        outcome = run_trial(library, system, fault, options, directory / trial.name)
    except (OSError, subprocess.SubprocessError) as error:  # includes TimeoutError
        report(f"{trial.name}: not completed: {error}")
        return None
    harm = ", ".join(f"{count} {harm}" for harm, count in (+outcome.harm).items())
    report(f"{trial.name}: {outcome.accepted} jobs, {harm or 'no harm'}")
    return outcome


def broken_rules(results: Results) -> set[Harm]:
    quorate, redis = (list(filter(None, results.get(name, ()))) for name in SYSTEMS)
    return violations(quorate, redis)


def format_row(title: str, results: Results) -> list[str]:
    def cell(describe: Callable[[Sequence[Outcome]], object], *, is_bold: bool = False) -> str:
        parts = (str(describe(each)) if all(each) else "?" for each in results.values())
        text = " / ".join(parts)
        return f"**{text}**" if is_bold else text

    def harm_cell(harm: Harm) -> str:
        is_broken = harm in broken_rules(results)
        return cell(lambda outcomes: sum(each.harm[harm] for each in outcomes), is_bold=is_broken)

    return [
        title,
        cell(lambda outcomes: sum(each.accepted for each in outcomes)),
        *map(harm_cell, Harm),
        cell(lambda outcomes: sum(each.rejected for each in outcomes)),
        cell(lambda outcomes: f"{max(each.longest_call_s for each in outcomes):.1f}"),
    ]


def describe_run(arguments: argparse.Namespace) -> str:
    libraries = (LIBRARIES[name] for name in arguments.libraries)
    workers = ", ".join(f"{each.name} {each.workers} x {each.concurrency}" for each in libraries)
    lines = [
        f"Workers x concurrency: {workers}. Workers are {'idle' if arguments.idle else 'busy'}.",
        f"Outage: {arguments.outage}. Trials per system and row: {arguments.repeat}.",
    ]
    if arguments.successor:
        lines.append("In a restart, the new proxy starts while the old proxy is stopping.")
    if "redis" not in arguments.systems:
        lines.append("Without Redis as the reference, only lost and duplicated jobs are judged.")
    return "\n".join(lines)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--libraries", nargs="+", choices=LIBRARIES, default=USUAL_LIBRARIES)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--idle", action="store_true", help="workers wait for jobs in the fault")
    parser.add_argument("--outage", type=Outage, choices=list(Outage), default=Outage.KILLED)
    parser.add_argument("--successor", action="store_true", help="overlap old and new proxy")
    parser.add_argument("--repeat", type=int, default=1, help="trials per system and row")
    parser.add_argument("--parallel", type=int, default=5, help="trials that run at the same time")
    parser.add_argument("--late-s", type=float, default=Options().late_s)
    parser.add_argument("--proxy", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--directory", type=Path, default=Path("build/run/worker-faults"))
    arguments = parser.parse_args()
    if min(arguments.repeat, arguments.parallel) < 1:
        parser.error("--repeat and --parallel must be at least 1")
    if "sidekiq" in arguments.libraries and not shutil.which("sidekiq"):
        parser.error("Sidekiq is missing: apt-get install ruby-sidekiq, or name other libraries")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    exit_if_impossible()
    options = Options(
        outage=arguments.outage,
        has_successor=arguments.successor,
        is_idle=arguments.idle,
        late_s=arguments.late_s,
        proxy=arguments.proxy,
        nodes=arguments.nodes,
    )
    systems = [name for name in SYSTEMS if name in arguments.systems]
    choices = (arguments.libraries, arguments.faults, systems, range(1, arguments.repeat + 1))
    trials = list(dict.fromkeys(itertools.starmap(Trial, itertools.product(*choices))))
    directory = arguments.directory.absolute()
    # This pool has daemon threads, so Ctrl-C exits at once. The networks then kill their processes.
    with ThreadPool(arguments.parallel) as pool:
        outcomes = pool.map(lambda trial: measure(trial, options, directory), trials, chunksize=1)

    rows: dict[str, Results] = defaultdict(lambda: defaultdict(list))
    for trial, outcome in zip(trials, outcomes, strict=True):
        rows[trial.row_title][trial.system].append(outcome)
    corner = " / ".join(SYSTEMS[name].name for name in systems)
    headings = (corner, "jobs", *Harm, "failed calls", "longest call, s")
    table = format_table(headings, itertools.starmap(format_row, rows.items()))
    print(f"{describe_run(arguments)}\n\n{table}", flush=True)
    report(f"the logs are in {arguments.directory}")
    if None in outcomes:
        sys.exit("the trials marked with ? could not be completed")
    if any(broken_rules(row) - {Harm.STRANDED, Harm.RERUN} for row in rows.values()):
        sys.exit("Quorate breaks the rule in the bold cells")


if __name__ == "__main__":
    main()
