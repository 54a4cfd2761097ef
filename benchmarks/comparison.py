"""Compares Quorate with other systems, or with another version of itself, on this machine.

    python -m benchmarks.comparison [--only SYSTEM ...] [--kills 5]
    python -m benchmarks.comparison --against COMMIT|DIRECTORY

Both forms take `[--rounds 10] [--seconds 0.5] [--load LOAD ...]`. The speed of a machine changes
over time, so the systems take short turns under each load, in several rounds, and only figures of
the same round are compared.

Without `--against`, each system runs as a cluster of three nodes. Redis runs as a single server, as
an upper bound. The systems are warmed up once and keep running; a turn begins when all are idle.
The results go to `build/comparison.md` and `build/comparison.json`.

With `--against`, this checkout as it is takes turns with a commit, which runs interpreted, or with
another checkout as it is, compiled or not. Each round has new clusters, so that the rounds are
independent. It needs none of the other systems.
"""

import argparse
import contextlib
import itertools
import json
import math
import os
import platform
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.harness.comparison_tables import Results, load_tables, outage_table
from benchmarks.harness.systems.load import Load, fill, run_load
from benchmarks.harness.systems.other_systems import Etcd, PySyncObj, Redis, ZooKeeper
from benchmarks.harness.systems.outage import measure_outage_s
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import NotInstalledError, System

SYSTEMS: tuple[type[System], ...] = (Quorate, Etcd, ZooKeeper, PySyncObj, Redis)
KILLED_SYSTEMS = (Quorate, Etcd, ZooKeeper)
LOADS = {
    "SET, 1 connection": Load("SET", 1),
    "SET, 50 connections": Load("SET", 50),
    "SET, 200 connections": Load("SET", 200),
    "SET, 50 connections, pipelines of 16": Load("SET", 50, pipeline=16),
    "SET, 50 connections over all nodes": Load("SET", 50, is_spread=True),
    "SET with EX, 50 connections": Load("SET EX", 50),
    "INCR, 50 connections": Load("INCR", 50),
    "transactions of four, 50 connections": Load("MULTI", 50),
    "GET, 50 connections": Load("GET", 50),
    "GET, 50 connections over all nodes": Load("GET", 50, is_spread=True),
}
IDLE_CORES = 0.2
"""Systems that together take less for `IDLE_S` count as idle."""
IDLE_S = 0.02
IDLE_TIMEOUT_S = 2.0
PAUSE_BEFORE_KILL_S = 1.0
OUTPUT = Path("build")
T_QUANTILES = (12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23)
"""The 97.5 % quantiles of Student's t distribution with 1, 2, ... degrees of freedom."""


# ------------------------------------------------------------------ with other systems


def supports(system: type[System], load: Load) -> bool:
    if load.is_spread and not system.is_replicated:
        return False
    if load.operation == "GET" and system is PySyncObj:
        return False  # its reads are not linearizable
    if load.operation == "MULTI":
        return system in {Quorate, Redis, Etcd}
    if load.operation not in {"GET", "SET"}:
        return system in {Quorate, Redis}
    return True


def installed(names: Sequence[str]) -> dict[type[System], str]:
    """Returns the installed systems with their versions, and prints which are missing."""
    found: dict[type[System], str] = {}
    for kind in SYSTEMS:
        if names and kind.name not in names:
            continue
        try:
            found[kind] = kind(OUTPUT / "run").version()
        except NotInstalledError as error:
            report(f"{kind.name} is skipped, because it is not installed: {error}")
    return found


@contextlib.contextmanager
def started(kind: type[System]) -> Iterator[System]:
    with kind(OUTPUT / "run" / kind.name.replace(" ", "-")) as system:
        fill(system)
        yield system


def warm_up(system: System, loads: Sequence[str], seconds: float) -> None:
    """Applies the loads in turn. Fewer loads do not shorten the warm-up."""
    supported = [name for name in loads if supports(type(system), LOADS[name])]
    for name in itertools.islice(itertools.cycle(supported), system.warm_up_turns):
        rate = run_load(system, LOADS[name], seconds=seconds).rate
        report(f"warm-up: {name}: {system.name}: {rate:,.0f}/s")


def wait_until_idle(systems: Sequence[System]) -> None:
    """Keeps snapshots and other late work of one turn out of the next."""
    deadline = time.perf_counter() + IDLE_TIMEOUT_S
    while time.perf_counter() < deadline:
        before_s = sum(system.cpu_s for system in systems)
        time.sleep(IDLE_S)
        if sum(system.cpu_s for system in systems) - before_s < IDLE_CORES * IDLE_S:
            return
    report(f"the systems are not idle after {IDLE_TIMEOUT_S:g} s; the next turn begins anyway")


def measure(
    running: Sequence[System],
    polling: Sequence[type[System]],
    loads: Sequence[str],
    *,
    rounds: int,
    seconds: float,
) -> Results:
    """Measures all rounds. A system that polls would slow the others, so it runs only briefly."""
    results: Results = {name: {} for name in loads}

    def take_turns(systems: Sequence[System], number: int) -> None:
        for name in loads:
            supporting = [system for system in systems if supports(type(system), LOADS[name])]
            random.shuffle(supporting)
            for system in supporting:
                system.find_leader()
                wait_until_idle(running)
                sample = run_load(system, LOADS[name], seconds=seconds)
                results[name].setdefault(system.name, []).append(sample)
                report(f"round {number}: {name}: {system.name}: {sample.rate:,.0f}/s")

    for number in range(1, rounds + 1):
        take_turns(running, number)
        for kind in polling:
            with started(kind) as system:
                take_turns([system], number)
    return results


def measure_outages(running: Sequence[System], kills: int) -> dict[str, list[float]]:
    """Returns the seconds without service after each kill, by system."""
    outages = {system: [] for system in running if isinstance(system, KILLED_SYSTEMS)}
    for number in range(1, kills + 1):
        time.sleep(PAUSE_BEFORE_KILL_S)
        for system, times in outages.items():
            # A node that answers these has caught up after its restart.
            run_load(system, Load("SET", 6, is_spread=True), operations=300)
            wait_until_idle(running)
            times.append(measure_outage_s(system))
            report(f"kill {number}: {system.name}: {times[-1] * 1000:,.0f} ms")
    return {system.name: times for system, times in outages.items() if times}


def report(progress: str) -> None:
    print(progress, file=sys.stderr, flush=True)


def hardware() -> str:
    """Describes the machine in a line."""
    model = next(
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    )
    return (
        f"{os.cpu_count()} cores of {model}, {platform.system()} {platform.release()}, "
        f"Python {platform.python_version()}"
    )


# ------------------------------------------------------------------ with another version


@contextlib.contextmanager
def checkout_of(version: str) -> Iterator[Path]:
    """Yields the directory of a checkout, which is temporary if the version is a commit."""
    if (Path(version) / "src/quorate").is_dir():
        yield Path(version).absolute()
    else:
        with work_tree(version) as directory:
            yield directory


@contextlib.contextmanager
def work_tree(commit: str) -> Iterator[Path]:
    """Checks a commit out below `build/`, and removes it at the end."""
    found = subprocess.run(
        ["git", "rev-parse", "--verify", "--quiet", f"{commit}^{{commit}}"],
        capture_output=True,
        check=False,
        text=True,
    )
    if found.returncode != 0:
        sys.exit(f"{commit} is neither a commit nor the directory of a checkout")
    directory = (OUTPUT / "commits" / f"{found.stdout[:12]}-{os.getpid()}").absolute()
    add = ["git", "worktree", "add", "--quiet", "--detach", str(directory), found.stdout.strip()]
    subprocess.run(add, check=True)
    try:
        yield directory
    finally:
        subprocess.run(["git", "worktree", "remove", "--force", directory], check=True)


def compare_versions(
    version: str, loads: Sequence[str], *, rounds: int, seconds: float
) -> dict[str, list[float]]:
    """Returns this checkout's rate divided by the other version's, for each load and round."""
    ratios: dict[str, list[float]] = {name: [] for name in loads}
    with checkout_of(version) as sources:
        # `-P` keeps the current directory out of the import path.
        python = ("env", f"PYTHONPATH={sources / 'src'}", sys.executable, "-P")
        program = (*python, "-m", "quorate.cli")
        this = Quorate(OUTPUT / "run/this")
        other = Quorate(OUTPUT / "run/other", program=program)
        print(f"this checkout: {this.version()}\n{version}: {other.version()}", flush=True)
        for number in range(rounds):
            with this, other:
                fill(this)
                fill(other)
                for name in loads:
                    rates = {}
                    for system in (this, other) if number % 2 else (other, this):
                        wait_until_idle([this, other])
                        rates[system] = run_load(system, LOADS[name], seconds=seconds).rate
                    ratios[name].append(rates[this] / rates[other])
                    report(
                        f"round {number + 1}: {name}: {rates[this]:,.0f}/s, "
                        f"{version}: {rates[other]:,.0f}/s"
                    )
    return ratios


def mean_ratio(ratios: Sequence[float]) -> tuple[float, float, float]:
    """Returns the geometric mean of at least two ratios, and its 95 % confidence interval."""
    logarithms = [math.log(ratio) for ratio in ratios]
    mean = statistics.fmean(logarithms)
    # With more rounds than the table has, the interval is slightly too wide.
    quantile = T_QUANTILES[min(len(ratios) - 1, len(T_QUANTILES)) - 1]
    margin = quantile * statistics.stdev(logarithms) / math.sqrt(len(ratios))
    return math.exp(mean), math.exp(mean - margin), math.exp(mean + margin)


# ------------------------------------------------------------------ the command


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--kills", type=int, default=5, help="of each system's leader")
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of each turn")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        choices=[kind.name for kind in SYSTEMS],
        metavar="SYSTEM",
        help="measure only these systems",
    )
    parser.add_argument(
        "--load",
        nargs="+",
        default=list(LOADS),
        choices=LOADS,
        metavar="LOAD",
        help=f"measure only these loads, of {', '.join(map(repr, LOADS))}",
    )
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds has to be at least 1")
    if arguments.against is None:
        compare_systems(arguments)
        return
    if arguments.only:
        parser.error("--only chooses systems, and --against compares none")
    if arguments.rounds < 2:
        parser.error("--against needs at least two rounds for an interval")
    ratios = compare_versions(
        arguments.against, arguments.load, rounds=arguments.rounds, seconds=arguments.seconds
    )
    print(f"\nrate of this checkout / rate of {arguments.against}, with its 95 % interval")
    for name, taken in ratios.items():
        mean, low, high = mean_ratio(taken)
        print(f"{name:<38}{mean:6.3f}  ({low:.3f} - {high:.3f})")


def compare_systems(arguments: argparse.Namespace) -> None:
    versions = installed(arguments.only)
    if not versions:
        sys.exit("none of the systems is installed")
    named = {kind.name: version for kind, version in versions.items()}
    rounds, seconds = arguments.rounds, arguments.seconds
    parts = [
        f"{hardware()}; {rounds} rounds with turns of {seconds:g} s.",
        "\n".join(f"- {name}: {version}" for name, version in named.items()),
    ]
    with contextlib.ExitStack() as stack:
        running = [stack.enter_context(started(kind)) for kind in versions if not kind.polls]
        for system in running:
            warm_up(system, arguments.load, seconds)
        polling = [kind for kind in versions if kind.polls]
        results = measure(running, polling, arguments.load, rounds=rounds, seconds=seconds)
        parts += load_tables(results, list(named))
        samples = {
            name: {system: [s._asdict() for s in taken] for system, taken in by_system.items()}
            for name, by_system in results.items()
        }
        content = {"hardware": hardware(), "versions": named, "samples": samples}
        save(parts, content)  # in case a system does not recover from a kill
        if outages := measure_outages(running, arguments.kills):
            parts.append(outage_table(outages))
            save(parts, content | {"outages_s": outages})
    print("\n\n".join(parts))


def save(parts: Sequence[str], content: dict[str, object]) -> None:
    (OUTPUT / "comparison.md").write_text("\n\n".join(parts) + "\n")
    (OUTPUT / "comparison.json").write_text(json.dumps(content))


if __name__ == "__main__":
    main()
