"""Compares Quorate with other systems, or with another version of itself, on this machine.

    python -m benchmarks.speed.comparison [--only SYSTEM ...] [--kills 5]
    python -m benchmarks.speed.comparison --against COMMIT|DIRECTORY|interpreted

Both forms take `[--rounds 10] [--seconds 0.5] [--load LOAD ...] [--fsync-delay-ms 0]`. The speed of
a machine changes over time, so the systems take short turns under each load, in several rounds, and
only figures of the same round are compared. A turn begins when all systems are idle. There are two
groups of loads:

`--load programs`: what programs send, beside Redis with two replicas and `WAITAOF 1 1 0` behind
each write. Each load has new servers, and all its 10,000 keys are written before the first round.

`--load basic`: small commands, beside three nodes of etcd, ZooKeeper and PySyncObj, and beside a
single Redis as an upper bound. The systems are warmed up once and keep running. At the end their
leaders are killed. In the row with writers, only the reads count as operations, but the CPU time
includes the writes.

The results go to `build/comparison.md` and `build/comparison.json`.

With `--against`, this checkout as it is takes turns with another checkout as it is, or with a
commit, which is compiled if this checkout is. Each round has new clusters, so that the rounds are
independent. It needs none of the other systems. `interpreted` is this checkout without its compiled
core.
"""

import argparse
import contextlib
import itertools
import json
import os
import platform
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks.harness.comparison_tables import load_tables, outage_table, program_table
from benchmarks.harness.slow_disk import add_disk_option, slow_down_disk
from benchmarks.harness.systems.load import Load, LoadError, Sample, run_load
from benchmarks.harness.systems.other_systems import Etcd, ReplicatedRedis, ZooKeeper
from benchmarks.harness.systems.outage import measure_outage_s
from benchmarks.harness.systems.program_loads import PROGRAM_LOADS, TITLES, prepare
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import (
    LOADS,
    OUTPUT,
    SYSTEMS,
    directory_of,
    installed,
    mean_ratio,
    measure,
    measure_pair,
    report,
    started,
    wait_until_idle,
    warm_up,
)
from benchmarks.harness.versions import program_of

GROUPS = {"programs": PROGRAM_LOADS, "basic": LOADS}
ALL_LOADS = PROGRAM_LOADS | LOADS
PAIR = (Quorate, ReplicatedRedis)
KILLED_SYSTEMS = (Quorate, Etcd, ZooKeeper)
PAUSE_BEFORE_KILL_S = 1.0


# ------------------------------------------------------------------ with other systems


def measure_program_load(name: str, rounds: int, seconds: float) -> dict[str, list[Sample]]:
    load = PROGRAM_LOADS[name]
    with contextlib.ExitStack() as stack:
        systems = [stack.enter_context(kind(directory_of(kind))) for kind in PAIR]
        for system in systems:
            prepare(system, load)
        pair = measure_pair(systems, load, rounds=rounds, seconds=seconds)
    results = {system.name: samples for system, samples in zip(systems, pair, strict=True)}
    for system, samples in results.items():
        report(f"{name}: {system}: {', '.join(f'{sample.rate:,.0f}' for sample in samples)}/s")
    return results


def measure_outages(running: Sequence[System], kills: int) -> dict[str, list[float]]:
    """Returns the seconds without service after each kill, by system."""
    outages = {system: [] for system in running if isinstance(system, KILLED_SYSTEMS)}
    for number in range(1, kills + 1) if outages else ():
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
        f"{os.cpu_count()} cores of {model}, "
        f"{platform.system()} {platform.release().partition('-')[0]}, "
        f"Python {platform.python_version()}"
    )


# ------------------------------------------------------------------ with another version


def compare_versions(version: str, loads: Sequence[str], *, rounds: int, seconds: float) -> None:
    this = Quorate(OUTPUT / "run/this")
    other = Quorate(OUTPUT / "run/other", program=program_of(version))
    print(f"this checkout: {this.version()}\n{version}: {other.version()}", flush=True)
    # The basic loads share their data. Each of the others would burden the next.
    groups = [[name] for name in loads if name in PROGRAM_LOADS]
    groups += filter(None, [[name for name in loads if name in LOADS]])
    ratios: dict[str, list[float]] = {name: [] for name in loads}
    for number, group in itertools.product(range(rounds), groups):
        systems = (this, other) if number % 2 else (other, this)
        with this, other:
            data = PROGRAM_LOADS.get(group[0], PROGRAM_LOADS["set"])
            prepare(this, data)
            try:
                prepare(other, data)
            except LoadError as error:
                report(f"{version} cannot run {group[0]}: {error}")
                continue
            for name in group:
                pair = measure_pair(systems, ALL_LOADS[name], rounds=1, seconds=seconds)
                rates = {system: taken.rate for system, (taken,) in zip(systems, pair, strict=True)}
                ratios[name].append(rates[this] / rates[other])
                report(
                    f"round {number + 1}: {name}: {rates[this]:,.0f}/s, "
                    f"{version}: {rates[other]:,.0f}/s"
                )
    print(f"\nthroughput, this checkout / {version}, with its 95% interval")
    rows = []
    for name, taken in ratios.items():
        cell = f"{version} has failed"
        if len(taken) == rounds:
            cell = "{:.2f} ({:.2f} - {:.2f})".format(*mean_ratio(taken))
        rows.append([TITLES.get(name, name), cell])
    print(f"\n{format_table(['load', 'ratio'], rows)}")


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
        default=list(GROUPS),
        choices=[*GROUPS, *ALL_LOADS],
        metavar="LOAD",
        help=f"measure only these loads, of {', '.join(map(repr, [*GROUPS, *ALL_LOADS]))}",
    )
    add_disk_option(parser)
    arguments = parser.parse_args()
    rounds, seconds = arguments.rounds, arguments.seconds
    if rounds < 2:
        parser.error("an interval needs at least two --rounds")
    loads = list({name: None for word in arguments.load for name in GROUPS.get(word, [word])})
    disk = slow_down_disk(arguments.fsync_delay_ms)
    if arguments.against is None:
        compare_systems(arguments.only, loads, rounds, seconds, arguments.kills, disk=disk)
    elif arguments.only:
        parser.error("--only chooses systems, and --against compares none")
    else:
        print(disk)
        compare_versions(arguments.against, loads, rounds=rounds, seconds=seconds)


def compare_systems(
    only: Sequence[str], loads: Sequence[str], rounds: int, seconds: float, kills: int, *, disk: str
) -> None:
    versions = installed(only)
    programs = [name for name in loads if name in PROGRAM_LOADS and versions.keys() >= set(PAIR)]
    basic = [name for name in loads if name in LOADS]
    kinds = [kind for kind in versions if basic and kind is not ReplicatedRedis]
    used = {*kinds, *(PAIR if programs else ())}
    if not used:
        sys.exit("none of these loads is for the systems that are chosen and installed")
    named = {kind.name: version for kind, version in versions.items() if kind in used}
    parts = [
        f"{hardware()}; {rounds} rounds with turns of {seconds:g} s. {disk}",
        "\n".join(f"- {name}: {version}" for name, version in named.items()),
    ]
    results = {name: measure_program_load(name, rounds, seconds) for name in programs}
    content = {"hardware": hardware(), "disk": disk, "versions": named, "samples": results}
    if programs:
        parts.append(program_table(results))
        save(parts, content)
    with contextlib.ExitStack() as stack:
        running = [stack.enter_context(started(kind)) for kind in kinds if not kind.polls]
        for system in running:
            warm_up(system, basic, seconds)
        if kinds:
            polling = [kind for kind in kinds if kind.polls]
            measured = measure(running, polling, basic, rounds=rounds, seconds=seconds)
            parts += load_tables(measured, [kind.name for kind in kinds])
            results.update(measured)
            save(parts, content)  # in case a system does not recover from a kill
        if outages := measure_outages(running, kills):
            parts.append(outage_table(outages))
            save(parts, content | {"outages_s": outages})
    print("\n\n".join(parts))


def save(parts: Sequence[str], content: dict[str, Any]) -> None:
    samples = {
        name: {system: [s._asdict() for s in taken] for system, taken in by_system.items()}
        for name, by_system in content["samples"].items()
    }
    (OUTPUT / "comparison.md").write_text("\n\n".join(parts) + "\n")
    (OUTPUT / "comparison.json").write_text(json.dumps(content | {"samples": samples}))


if __name__ == "__main__":
    main()
