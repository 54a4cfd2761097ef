"""Measures the time from a write to the last of 1,000 watchers, beside etcd's watch.

    python -m benchmarks.speed.watchers [--watchers 1000] [--rounds 10] [--seconds 2]

Each watcher has a connection of its own, and the connections are spread over three nodes. On
Quorate it reads a feed with `XREAD BLOCK`, and on etcd it has a watch on a prefix. The load
generator is the client of both. It fails unless each watcher gets a message for each write, and it
checks only the size of the value. Watchers that share a connection, as etcd allows, are not
measured.

A reader of a feed sends a new call after each reply, which etcd's watchers need not do. A write
after a pause finds all readers waiting again. Without the pause, the next write follows as soon as
the last watcher has the previous one, so those calls are part of the time. The CPU time
includes them in both rows.

The ratio is the geometric mean over the rounds of the ratio of the medians, with its 95% interval.
Below 1, Quorate is ahead.
"""

import argparse
import statistics
from collections.abc import Sequence

from benchmarks.harness.systems.coordination_loads import quorate_and_etcd, watch_load
from benchmarks.harness.systems.load import Sample, percentiles_ms, run_load
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import alternate, format_ratio

PAUSES_S = {"after a pause of 100 ms": 0.1, "without a pause": 0.0}
HEADER = """\
| writes | Quorate, p50 / p99 | etcd, p50 / p99 | ratio | node CPU time per write |
|---|---|---|---|---|"""


def measure(
    systems: Sequence[System], watchers: int, pause_s: float, *, rounds: int, seconds: float
) -> list[list[Sample]]:
    def take_turn(system: System) -> Sample:
        return run_load(system, watch_load(system, watchers, pause_s), seconds=seconds)

    alternate(systems, take_turn, 1)  # a warm-up
    return alternate(systems, take_turn, rounds)


def format_row(name: str, pair: list[list[Sample]]) -> str:
    latencies = ["{:.1f} / {:.1f} ms".format(*percentiles_ms(samples)) for samples in pair]
    medians = [[sample.percentiles_ms[0] for sample in samples] for samples in pair]
    cpu_us = [statistics.median(sample.server_cpu_us for sample in samples) for samples in pair]
    cpu = " and ".join(f"{each / 1000:.1f} ms" for each in cpu_us)
    return f"| {' | '.join([name, *latencies, format_ratio(*medians), cpu])} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--watchers", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=2, help="duration of each turn")
    arguments = parser.parse_args()
    watchers, rounds, seconds = arguments.watchers, arguments.rounds, arguments.seconds
    if rounds < 2:
        parser.error("an interval needs at least two --rounds")
    with quorate_and_etcd() as systems:
        print(f"{watchers:,} watchers; {rounds} rounds with turns of {seconds:g} s\n\n{HEADER}")
        for name, pause_s in PAUSES_S.items():
            pair = measure(systems, watchers, pause_s, rounds=rounds, seconds=seconds)
            print(format_row(name, pair), flush=True)


if __name__ == "__main__":
    main()
