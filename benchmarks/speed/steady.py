"""Measures the latency of writes under full load, snapshots included.

    python -m benchmarks.steady [--seconds 60] [--connections 50]

Each connection always has one write in progress.
"""

import argparse
import asyncio
from pathlib import Path

from benchmarks.harness.systems.load import Load, run_load
from benchmarks.harness.systems.quorate import Quorate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--connections", type=int, default=50)
    arguments = parser.parse_args()
    load = Load("SET", arguments.connections)
    with Quorate(Path("build/run/steady")) as system:
        taken = run_load(system, load, seconds=arguments.seconds)
        snapshots = [status.snapshot_index for status in asyncio.run(system.statuses())]
    p50, p99, p999 = taken.percentiles_ms
    print(f"{taken.operations:,} writes in {taken.seconds:.0f} s: {taken.rate:,.0f} per second")
    print(f"p50 {p50:.2f}, p99 {p99:.2f}, p99.9 {p999:.2f} ms; p99 is {p99 / p50:.1f} times p50")
    print(f"{sum(map(bool, snapshots))} of {len(snapshots)} nodes have taken a snapshot")


if __name__ == "__main__":
    main()
