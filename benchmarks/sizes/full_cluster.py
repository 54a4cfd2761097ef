"""Fills a cluster with jobs, and lets the workers of Celery, RQ and BullMQ empty it.

    python -m benchmarks.sizes.full_cluster [--maxmemory-mib 8] [--lowered]
        [--directory build/full-cluster] [PROGRAM ...]

The servers and programs are those of `benchmarks.speed.jobs`. A producer sends jobs until it is
refused, and keeps trying. Only then do the workers start; with `--lowered`, after `maxmemory` was
halved. The producer ends when as many jobs have run as had filled the cluster. The run fails if a
worker exits or an accepted job does not run. The logs stay in the directory.
"""

import argparse
import contextlib
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs import programs
from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import Program, Supervisor, exit_if_impossible
from benchmarks.harness.jobs.servers import QuorateServers, wait_for
from benchmarks.harness.networks.hosts import Network
from benchmarks.harness.turns import OUTPUT

PROGRAMS = {
    "celery": programs.celery("redis://"),
    "celery-quorate": programs.celery("quorate.Redis"),
    "rq": programs.rq("Sentinel"),
    "bullmq": programs.bullmq("Sentinel"),
}
HEADER = """\
| program | client | backlog | accepted | workers that exited | most data, MiB | seconds |
|---|---|---|---|---|---|---|"""
MIB = 1024 * 1024
_ENDLESS = range(10**9)


class WorkedOff(NamedTuple):
    """A run in which every accepted job has run."""

    backlog: int
    accepted: int
    exits: int
    most_bytes: int
    seconds: float


def work_off(program: Program, directory: Path, max_memory: int, *, is_lowered: bool) -> WorkedOff:
    """Raises `TimeoutError` if the workers stand still or a job is lost."""
    with contextlib.closing(Network(4, directory)) as network:
        servers, ledger = QuorateServers(network), Ledger(directory / "ledger")
        servers.start()
        servers.set_max_memory(max_memory)
        supervisor = Supervisor(program, servers, ledger, traces_losses=False)
        producer = supervisor.produce(_ENDLESS, 0)
        while (size := servers.data_bytes()) <= max_memory:
            wait_for(lambda size=size: servers.data_bytes() != size, "the next job")
        if is_lowered:
            servers.set_max_memory(max_memory // 2)
        sizes, start_s = [size], now_s()

        def jobs(event: str) -> set[int]:
            sizes.append(servers.data_bytes())
            ledger.read()
            return ledger.jobs_with(event)

        def run_accepted() -> int:
            accepted = jobs("accepted")
            while left := accepted - jobs("ran"):
                wait_for(lambda left=left: left & jobs("ran"), f"{len(left)} accepted jobs")
            return len(accepted)

        with supervisor:
            backlog = run_accepted()
            producer.kill()
            producer.wait()
            accepted = run_accepted()
        return WorkedOff(backlog, accepted, supervisor.restarts, max(sizes), now_s() - start_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", help=", ".join(PROGRAMS))
    parser.add_argument("--maxmemory-mib", type=float, default=8)
    parser.add_argument("--lowered", action="store_true")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "full-cluster")
    options = parser.parse_args()
    exit_if_impossible()
    print(HEADER)
    limit, exits = int(options.maxmemory_mib * MIB), 0
    for name in options.programs or PROGRAMS:
        program, directory = PROGRAMS[name], options.directory.absolute() / name
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        run = work_off(program, directory, limit, is_lowered=options.lowered)
        exits += run.exits
        print(
            f"| {program.name} | {program.client} | {run.backlog:,} | {run.accepted:,} "
            f"| {run.exits} | {run.most_bytes / MIB:.2f} | {run.seconds:.0f} |",
            flush=True,
        )
    sys.exit(int(exits > 0))


if __name__ == "__main__":
    main()
