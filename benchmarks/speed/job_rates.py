"""Measures the jobs per second of Celery, RQ and BullMQ, on Quorate and on Redis with two replicas.

    python -m benchmarks.job_rates [--rounds 10] [--seconds 3] [--directory build/run/job-rates]
        [--against COMMIT|DIRECTORY] [PROGRAM ...]

The servers and programs are those of `benchmarks.jobs`, without faults: both systems are found
through Sentinel, and Redis has `appendfsync always` but is sent no `WAITAOF`. A program uses the
first node of Quorate that it asks, so there are two clusters: that node is the leader in one, and a
follower in the other. All run together and take turns. In a turn a producer sends jobs as quickly
as it can, and the time runs until the last job has run. The logs stay in the directory.

With `--against`, another version takes the place of Redis, and programs use only the leaders.
"""

import argparse
import contextlib
import shutil
import statistics
from collections.abc import Iterator
from pathlib import Path

from benchmarks.harness.jobs import programs
from benchmarks.harness.jobs.ledger import Ledger
from benchmarks.harness.jobs.programs import (
    Program,
    Supervisor,
    exit_if_impossible,
    run_without_faults,
)
from benchmarks.harness.jobs.servers import QuorateServers, RedisServers, Servers
from benchmarks.harness.turns import OUTPUT, format_ratio, report
from benchmarks.harness.versions import program_of
from tests.support.networks import Network

PROGRAMS = {
    "celery": programs.celery("Sentinel"),
    "rq": programs.rq("Sentinel"),
    "bullmq": programs.bullmq("Sentinel"),
}
HEADER = """\
| jobs per second | Quorate | {0} | ratio | µs of servers, Quorate / {0} |
|---|---|---|---|---|"""
WARM_UP_JOBS = 200
WARM_UP_S = 3.0
"""The first jobs are spread over this time, in which all workers start."""


class Deployment:
    """A program on a system, which remembers its turns."""

    def __init__(self, servers: Servers, supervisor: Supervisor, ledger: Ledger) -> None:
        self.rates: list[float] = []
        self._servers = servers
        self._supervisor = supervisor
        self._ledger = ledger
        self._jobs = range(0)
        self._cpu_us: list[float] = []

    @property
    def cpu_us(self) -> float:
        """The processor time of the servers for a job."""
        return statistics.fmean(self._cpu_us)

    def run(self, count: int, seconds: float = 0) -> float:
        """Runs new jobs, which are spread over the seconds, and returns their rate."""
        self._jobs = range(self._jobs.stop, self._jobs.stop + count)
        run_without_faults(self._supervisor, self._ledger, self._jobs, seconds)
        return self._ledger.jobs_per_s(self._jobs)

    def take_turn(self, count: int) -> None:
        before_s = self._servers.cpu_s
        self.rates.append(self.run(count))
        self._cpu_us.append((self._servers.cpu_s - before_s) / count * 1e6)
        report(f"round {len(self.rates)}: {self._servers.name}: {self.rates[-1]:,.0f}/s")


@contextlib.contextmanager
def deployed(
    program: Program,
    system: type[Servers],
    directory: Path,
    *,
    asks_leader: bool = True,
    version: str = ".",
) -> Iterator[Deployment]:
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(4, directory)) as network:
        for host in network.hosts:
            host.node_program = program_of(version)
        servers = system(network)
        servers.start()
        leader = servers.leader()
        follower = next(host for host in servers.hosts if host is not leader)
        servers.first_sentinel = leader if asks_leader else follower
        ledger = Ledger(directory / "ledger")
        with Supervisor(program, servers, ledger, traces_losses=False) as supervisor:
            deployment = Deployment(servers, supervisor, ledger)
            deployment.run(WARM_UP_JOBS, WARM_UP_S)
            yield deployment


def measure(program: Program, directory: Path, *, rounds: int, seconds: float) -> list[str]:
    """Returns the program's rows of the table."""
    with (
        deployed(program, QuorateServers, directory / "leader") as leader,
        deployed(program, RedisServers, directory / "redis") as redis,
        deployed(program, QuorateServers, directory / "follower", asks_leader=False) as follower,
    ):
        take_turns([leader, redis, follower], rounds=rounds, seconds=seconds)
    return [row(program, "the leader", leader, redis), row(program, "a follower", follower, redis)]


def compare(program: Program, version: str, directory: Path, *, rounds: int, seconds: float) -> str:
    """Returns the program's row for this checkout and another version."""
    with (
        deployed(program, QuorateServers, directory / "leader") as ours,
        deployed(program, QuorateServers, directory / "other", version=version) as theirs,
    ):
        take_turns([ours, theirs], rounds=rounds, seconds=seconds)
    return row(program, "the leader", ours, theirs)


def take_turns(deployments: list[Deployment], *, rounds: int, seconds: float) -> None:
    slowest = min(each.run(WARM_UP_JOBS) for each in deployments)
    count = max(WARM_UP_JOBS, round(slowest * seconds))
    for number in range(rounds):
        for each in deployments[:: -1 if number % 2 else 1]:
            each.take_turn(count)


def row(program: Program, through: str, ours: Deployment, theirs: Deployment) -> str:
    cells = (
        f"{program.name}, through {through}",
        *(f"{statistics.median(each.rates):,.0f}" for each in (ours, theirs)),
        format_ratio(ours.rates, theirs.rates),
        f"{ours.cpu_us:,.0f} / {theirs.cpu_us:,.0f}",
    )
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", help=", ".join(PROGRAMS))
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=3, help="rough duration of each turn")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "run/job-rates")
    arguments = parser.parse_args()
    if unknown := set(arguments.programs) - set(PROGRAMS):
        parser.error(f"no program is named {min(unknown)}; choose from {', '.join(PROGRAMS)}")
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    exit_if_impossible()
    rows = []
    turns = {"rounds": arguments.rounds, "seconds": arguments.seconds}
    for name in arguments.programs or PROGRAMS:
        directory = arguments.directory.absolute() / name
        if arguments.against:
            rows.append(compare(PROGRAMS[name], arguments.against, directory, **turns))
        else:
            rows += measure(PROGRAMS[name], directory, **turns)
    print(HEADER.format(arguments.against or "Redis"), *rows, sep="\n")


if __name__ == "__main__":
    main()
