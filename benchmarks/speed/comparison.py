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
import json
import os
import platform
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.harness.comparison_tables import load_tables, outage_table
from benchmarks.harness.systems.load import Load, fill, run_load
from benchmarks.harness.systems.other_systems import Etcd, ZooKeeper
from benchmarks.harness.systems.outage import measure_outage_s
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import (
    LOADS,
    OUTPUT,
    SYSTEMS,
    installed,
    mean_ratio,
    measure,
    report,
    started,
    wait_until_idle,
    warm_up,
)

KILLED_SYSTEMS = (Quorate, Etcd, ZooKeeper)
PAUSE_BEFORE_KILL_S = 1.0


# ------------------------------------------------------------------ with other systems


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
