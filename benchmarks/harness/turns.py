"""Lets systems take short turns under one load, and compares only figures of the same round."""

import contextlib
import itertools
import math
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from benchmarks.harness.systems.load import Load, Sample, fill, run_load
from benchmarks.harness.systems.other_systems import (
    Etcd,
    PySyncObj,
    Redis,
    ReplicatedRedis,
    ZooKeeper,
)
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import NotInstalledError, System

Results = dict[str, dict[str, list[Sample]]]
"""The samples by load and by system, one for each round. A system may lack a load."""
SYSTEMS: tuple[type[System], ...] = (Quorate, ReplicatedRedis, Etcd, ZooKeeper, PySyncObj, Redis)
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
    "GET, 4 connections beside 4 writers": Load("GET", 4, writers=4),
}
IDLE_CORES = 0.2
"""Systems that together take less for `IDLE_S` count as idle."""
IDLE_S = 0.02
IDLE_TIMEOUT_S = 2.0
OUTPUT = Path("build")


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


def directory_of(kind: type[System]) -> Path:
    return OUTPUT / "run" / kind.name.replace(" ", "-")


@contextlib.contextmanager
def started(kind: type[System]) -> Iterator[System]:
    with kind(directory_of(kind)) as system:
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


def report(progress: str) -> None:
    print(progress, file=sys.stderr, flush=True)


def measure_pair(
    systems: Sequence[System], load: Load, *, rounds: int, seconds: float
) -> list[list[Sample]]:
    """Returns the samples of two systems under one load."""
    return alternate(systems, lambda system: run_load(system, load, seconds=seconds), rounds)


def alternate(
    systems: Sequence[System], take_turn: Callable[[System], Sample], rounds: int
) -> list[list[Sample]]:
    """Returns the samples of two systems, which alternate in going first."""
    samples: dict[System, list[Sample]] = {system: [] for system in systems}
    for number in range(rounds):
        for system in systems[:: -1 if number % 2 else 1]:
            system.find_leader()
            wait_until_idle(systems)
            samples[system].append(take_turn(system))
    return list(samples.values())


def compare(systems: list[System], load: Load, *, rounds: int, seconds: float) -> str:
    """Returns both median rates, and the mean of their ratios."""
    pair = measure_pair(systems, load, rounds=rounds, seconds=seconds)
    rates = [[sample.rate for sample in samples] for samples in pair]
    ratio, _, _ = mean_ratio([ours / theirs for ours, theirs in zip(*rates, strict=True)])
    return " | ".join([*(f"{statistics.median(each):,.0f}" for each in rates), f"{ratio:.2f}"])


T_QUANTILES = (12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23)
"""The 97.5% quantiles of Student's t distribution with 1, 2, ... degrees of freedom."""


def mean_ratio(ratios: Sequence[float]) -> tuple[float, float, float]:
    """Returns the geometric mean of at least two ratios, and its 95% confidence interval."""
    logarithms = [math.log(ratio) for ratio in ratios]
    mean = statistics.fmean(logarithms)
    # With more rounds than the table has, the interval is slightly too wide.
    quantile = T_QUANTILES[min(len(ratios) - 1, len(T_QUANTILES)) - 1]
    margin = quantile * statistics.stdev(logarithms) / math.sqrt(len(ratios))
    return math.exp(mean), math.exp(mean - margin), math.exp(mean + margin)


def format_ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    """Returns the mean ratio of the figures of each round, with its interval."""
    mean, low, high = mean_ratio([our / their for our, their in zip(ours, theirs, strict=True)])
    return f"{mean:.2f} ({low:.2f} - {high:.2f})"
