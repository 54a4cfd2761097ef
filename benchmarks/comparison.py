"""Compares Quorate with other systems, or with another commit of itself, on this machine.

    python -m benchmarks.comparison [--rounds 5] [--seconds 4] [--only SYSTEM ...] [--load LOAD ...]
    python -m benchmarks.comparison --against COMMIT [--rounds 5] [--seconds 4] [--load LOAD ...]

The speed of a machine changes over time, so the systems are measured in turns, in several rounds,
and only figures of the same round are compared. Each round begins with empty systems.

Without `--against`, each system runs as a durable cluster of three nodes. Redis runs as a single
server, as an upper bound. The results go to `build/comparison.md` and `build/comparison.json`.

With `--against`, this checkout, uncommitted changes included, takes turns with another commit of
the repository. It needs none of the other systems.
"""

import argparse
import contextlib
import json
import math
import os
import platform
import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.systems.load import Load, Sample, fill, run_load
from benchmarks.systems.other_systems import Etcd, PySyncObj, Redis, ZooKeeper
from benchmarks.systems.quorate import Quorate
from benchmarks.systems.system import NotInstalledError, Protocol, System

SYSTEMS: tuple[type[System], ...] = (Quorate, Redis, Etcd, ZooKeeper, PySyncObj)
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
COLUMNS = (
    *("", "per second", "from - to", "Quorate's is"),
    *("p50 ms", "p99 ms", "p99.9 ms", "server CPU us"),
)
ATTEMPTS = 5
OUTPUT = Path("build")
T_QUANTILES = (12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23)
"""The 97.5 % quantiles of Student's t distribution with 1, 2, ... degrees of freedom."""

Results = dict[str, dict[str, list[Sample]]]
"""The samples by load and by system, one for each round."""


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
    return load.pipeline == 1 or system.protocol is Protocol.RESP


def installed(names: Sequence[str]) -> dict[type[System], str]:
    """Returns the installed systems with their versions, and prints which are missing."""
    found: dict[type[System], str] = {}
    for kind in SYSTEMS:
        if names and kind.name not in names:
            continue
        try:
            found[kind] = kind(OUTPUT / "run").version()
        except NotInstalledError as error:
            print(f"{kind.name} is skipped, because it is not installed: {error}")
    return found


def measure(
    kinds: Sequence[type[System]], loads: Sequence[str], *, rounds: int, seconds: float
) -> Results:
    results: Results = {name: {kind.name: [] for kind in kinds} for name in loads}
    for number in range(rounds):
        for kind in kinds:
            for name, sample in measure_system(kind, loads, seconds).items():
                results[name][kind.name].append(sample)
                print(f"round {number + 1}: {kind.name}: {name}: {sample.rate:,.0f}/s", flush=True)
    return results


def measure_system(kind: type[System], loads: Sequence[str], seconds: float) -> dict[str, Sample]:
    """Starts a system and takes one sample of each load.

    ZooKeeper sometimes fails after it has reported that it is ready, and is then restarted.
    """
    for attempts_left in reversed(range(ATTEMPTS)):
        try:
            with kind(OUTPUT / "run" / kind.name.replace(" ", "-")) as system:
                fill(system)
                return {
                    name: run_load(system, LOADS[name], seconds=seconds)
                    for name in loads
                    if supports(kind, LOADS[name])
                }
        except RuntimeError as error:
            if not attempts_left:
                raise
            print(f"{kind.name} is restarted: {error}", flush=True)
    raise AssertionError


def table(results: Results, versions: dict[str, str]) -> str:
    """Returns the medians, and their ratios to Quorate's, as Markdown."""
    lines = [hardware(), ""]
    for name, samples in results.items():
        lines += [
            f"**{name}**",
            "",
            f"| {' | '.join(COLUMNS)} |",
            f"|{'---|' * len(COLUMNS)}",
        ]
        ours = samples.get(Quorate.name, [])
        for system, taken in samples.items():
            if taken:
                lines.append(_row(f"{system} {versions[system]}", taken, ours))
        lines.append("")
    return "\n".join(lines)


def _row(system: str, taken: list[Sample], ours: list[Sample]) -> str:
    rates = [sample.rate for sample in taken]
    ratios = [mine.rate / theirs.rate for mine, theirs in zip(ours, taken, strict=False)]
    ratio = "" if not ratios or taken is ours else f"{statistics.median(ratios):.2f} x"
    percentiles = [
        f"{statistics.median(sample.percentiles_ms[number] for sample in taken):.2f}"
        for number in range(3)
    ]
    cpu = statistics.median(sample.server_cpu_us for sample in taken)
    cells = [
        system,
        f"{statistics.median(rates):,.0f}",
        f"{min(rates):,.0f} - {max(rates):,.0f}",
        ratio,
        *percentiles,
        f"{cpu:.1f}",
    ]
    return f"| {' | '.join(cells)} |"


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


# ------------------------------------------------------------------ with another commit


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
        sys.exit(f"this repository has no commit {commit}")
    directory = (OUTPUT / "commits" / f"{found.stdout[:12]}-{os.getpid()}").absolute()
    add = ["git", "worktree", "add", "--quiet", "--detach", str(directory), found.stdout.strip()]
    subprocess.run(add, check=True)
    try:
        yield directory
    finally:
        subprocess.run(["git", "worktree", "remove", "--force", directory], check=True)


def compare_commits(
    commit: str, loads: Sequence[str], *, rounds: int, seconds: float
) -> dict[str, list[float]]:
    """Returns this checkout's rate divided by the commit's, for each load and round."""
    ratios: dict[str, list[float]] = {name: [] for name in loads}
    with work_tree(commit) as sources:
        # `-P` keeps the current directory out of the import path.
        python = ("env", f"PYTHONPATH={sources / 'src'}", sys.executable, "-P")
        program = (*python, "-m", "quorate.cli")
        for number in range(rounds):
            with (
                Quorate(OUTPUT / "run/this") as this,
                Quorate(OUTPUT / "run/other", program=program) as other,
            ):
                fill(this)
                fill(other)
                for name in loads:
                    turns = (this, other) if number % 2 else (other, this)
                    rates = {s: run_load(s, LOADS[name], seconds=seconds).rate for s in turns}
                    ratios[name].append(rates[this] / rates[other])
                    print(
                        f"round {number + 1}: {name}: {rates[this]:,.0f}/s, "
                        f"{commit}: {rates[other]:,.0f}/s",
                        flush=True,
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
    parser.add_argument("--against", metavar="COMMIT", help="compare with this commit instead")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each sample")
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
    if arguments.against is None:
        compare_systems(arguments)
        return
    if arguments.only:
        parser.error("--only chooses systems, and --against compares none")
    if arguments.rounds < 2:
        parser.error("--against needs at least two rounds for an interval")
    ratios = compare_commits(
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
    results = measure(
        list(versions), arguments.load, rounds=arguments.rounds, seconds=arguments.seconds
    )
    named = {kind.name: version for kind, version in versions.items()}
    text = table(results, named)
    print(text)
    (OUTPUT / "comparison.md").write_text(text)
    samples = {
        name: {system: [s._asdict() for s in taken] for system, taken in by_system.items()}
        for name, by_system in results.items()
    }
    content = {"hardware": hardware(), "versions": named, "samples": samples}
    (OUTPUT / "comparison.json").write_text(json.dumps(content, indent=1))


if __name__ == "__main__":
    main()
