"""Measures what `--archive` costs clients, and how long backup, verify and restore take.

    python -m benchmarks.speed.archive [--rounds 6] [--seconds 3] [--s3 s3://BUCKET/PREFIX]

Clusters without and with an archive run together and take turns, as in
`benchmarks.speed.comparison`. A ratio is that of turns in the same round, with its 95% confidence
interval. `--s3` adds a cluster that archives there, by the variables of AWS; its objects stay in
the bucket.
"""

import argparse
import asyncio
import contextlib
import statistics
import subprocess
import time
from pathlib import Path

from benchmarks.harness.systems.load import percentiles_ms
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.turns import OUTPUT, mean_ratio, measure, warm_up

from quorate.cli.up.cluster import QUORATE

LOADS = ("SET, 1 connection", "SET, 50 connections", "SET, 50 connections, pipelines of 16")
NEW_CLUSTER = ("--cluster-id=restored", "--client=127.0.0.1:7001", "--peer=127.0.0.1:8001")


def cluster(name: str, location: str | None) -> Quorate:
    options = () if location is None else (f"--archive={location}",)
    system = Quorate(OUTPUT / "run" / f"archive-{name}", serve_options=options)
    system.name = name
    return system


def timed(title: str, *arguments: str | Path) -> None:
    began = time.perf_counter()
    ended = subprocess.run([*QUORATE, *arguments], capture_output=True, check=True, text=True)
    print(f"{title}: {time.perf_counter() - began:.1f} s; {ended.stdout.splitlines()[0]}")


def time_commands(system: Quorate) -> None:
    status = asyncio.run(system.statuses())[0]
    assert status.archive is not None
    location, backup = status.archive.location, system.directory / "backup.tar"
    print(f"\n{system.name}, {status.commit_index:,} entries:")
    timed("backup", "backup", backup, f"--servers={status.client_address}")
    timed("verify", "verify", location)
    # The moment before the newest snapshot needs the longest replay.
    moment = f"--at={max(1, status.snapshot_index - 1)}"
    timed("restore", "restore", location, moment, f"--data-dir={backup}.restored", *NEW_CLUSTER)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=6, choices=range(2, 100), metavar="N")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each turn")
    parser.add_argument("--s3", metavar="s3://BUCKET/PREFIX")
    arguments = parser.parse_args()
    folder = OUTPUT / "run" / "archive-folder" / "archive"
    systems = [cluster("none", None), cluster("folder", str(folder))]
    if arguments.s3:
        systems.append(cluster("s3", arguments.s3))
    with contextlib.ExitStack() as stack:
        for system in systems:
            warm_up(stack.enter_context(system), LOADS, 1.0)
        results = measure(systems, [], LOADS, rounds=arguments.rounds, seconds=arguments.seconds)
        print("| load | archive | per second | ratio | p99, ms |\n|---|---|---|---|---|")
        for load, by_system in results.items():
            for system in systems:
                samples = by_system[system.name]
                pairs = zip(by_system["none"], samples, strict=True)
                mean, low, high = mean_ratio([other.rate / plain.rate for plain, other in pairs])
                rate = statistics.median(sample.rate for sample in samples)
                print(
                    f"| {load} | {system.name} | {rate:,.0f} | {mean:.2f} ({low:.2f} to "
                    f"{high:.2f}) | {percentiles_ms(samples)[1]:.1f} |"
                )
        for system in systems[1:]:
            time_commands(system)


if __name__ == "__main__":
    main()
