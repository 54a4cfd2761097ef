"""Estimates what more cores, and a front end for the clients' connections, would give a leader.

    python -m benchmarks.cores [--rounds 7] [--seconds 0.5]

A front end is a process that has the connections, and passes their requests on together. Here two
pipelines of 100 stand in for one that has 200 connections and costs nothing. A follower is such a
front end already, so it is measured too. "Own core" pins the leader to one core, and everything
else to the others.

The model: a process that needs t microseconds of processor time for each write can do 1,000,000 / t
a second, if every other process has a core too. That leaves out the time of syncs.
"""

import argparse
import os
import statistics
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.systems.load import Load, fill, run_load
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import process_cpu_s


class Setting(NamedTuple):
    load: Load
    has_own_core: bool


SETTINGS = {
    "200 connections": Setting(Load("SET", 200), has_own_core=False),
    "200 connections, own core": Setting(Load("SET", 200), has_own_core=True),
    "200 over all nodes, own core": Setting(Load("SET", 200, is_spread=True), has_own_core=True),
    "a free front end, own core": Setting(Load("SET", 2, pipeline=100), has_own_core=True),
}
NO_WARM_UP = 10**9  # a number of operations that is never reached
CORES = sorted(os.sched_getaffinity(0))


def pin(pid: int, cores: Iterable[int]) -> None:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        os.sched_setaffinity(int(thread.name), cores)


def measure(system: Quorate, setting: Setting, seconds: float) -> tuple[float, float, float]:
    """Returns writes a second, and the microseconds for each: of the leader, and of all others."""
    for pid in (os.getpid(), *system.pids):  # the generator inherits the cores of this process
        pinned = CORES[:1] if pid == system.leader_pid else CORES[1:]
        pin(pid, pinned if setting.has_own_core else CORES)
    before_s = process_cpu_s(system.leader_pid)
    sample = run_load(system, setting.load, seconds=seconds, operations=NO_WARM_UP)
    leader_us = (process_cpu_s(system.leader_pid) - before_s) / sample.operations * 1e6
    return sample.rate, leader_us, sample.server_cpu_us + sample.client_cpu_us - leader_us


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of each load")
    arguments = parser.parse_args()
    if len(CORES) < 2:
        sys.exit("this needs two cores")
    with Quorate(Path("build/run/cores")) as system:
        fill(system)
        rounds = [
            {name: measure(system, each, arguments.seconds) for name, each in SETTINGS.items()}
            for _ in range(arguments.rounds)
        ]
    print("| SET | per second | leader, µs | all others, µs | the leader's limit |")
    print("|---|---|---|---|---|")
    for name in SETTINGS:
        rate, leader, rest = map(statistics.median, zip(*[r[name] for r in rounds], strict=True))
        print(f"| {name} | {rate:,.0f} | {leader:.1f} | {rest:.1f} | {1e6 / leader:,.0f} |")


if __name__ == "__main__":
    main()
