"""Measures what TLS and a password cost, for three nodes of Quorate and for one Redis server.

    python -m benchmarks.speed.tls [--rounds 6] [--seconds 0.4]

All four systems run together and take short turns, as in `benchmarks.speed.comparison`. A ratio is
that of turns in the same round, with its 95% confidence interval.
"""

import argparse
import contextlib
import statistics
import sys
from collections.abc import Sequence

from benchmarks.harness.systems.load import Sample, percentiles_ms
from benchmarks.harness.systems.other_systems import Redis, SecureRedis
from benchmarks.harness.systems.quorate import Quorate, SecureQuorate
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import format_ratio, installed, measure, started, warm_up

SECURE = {Quorate: SecureQuorate, Redis: SecureRedis}
LOADS = (
    "SET, 1 connection",
    "SET, 50 connections",
    "SET, 50 connections, pipelines of 16",
    "GET, 50 connections",
)


def compare(system: str, plain: Sequence[Sample], secure: Sequence[Sample]) -> dict[str, str]:
    """Returns a system's cells by heading. A pair of figures starts with the one without TLS."""
    both = (plain, secure)
    rates = [[sample.rate for sample in each] for each in both]
    return {
        f"{system}, per second": " / ".join(f"{statistics.median(each):,.0f}" for each in rates),
        f"{system}, ratio": format_ratio(rates[1], rates[0]),
        f"{system}, p99, ms": " / ".join(f"{percentiles_ms(each)[1]:.2f}" for each in both),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=0.4, help="duration of each turn")
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        sys.exit("a confidence interval needs two rounds")
    versions = installed([kind.name for kind in SECURE])
    with contextlib.ExitStack() as stack:
        kinds = [kind for plain in versions for kind in (plain, SECURE[plain])]
        running = [stack.enter_context(started(kind)) for kind in kinds]
        for system in running:
            warm_up(system, LOADS, arguments.seconds / 2)
        results = measure(running, [], LOADS, rounds=arguments.rounds, seconds=arguments.seconds)
    rows: dict[str, dict[str, str]] = {load: {} for load in results}
    for kind, version in versions.items():
        print(f"{kind.name}: {version}")
        for load, samples in results.items():
            rows[load] |= compare(kind.name, samples[kind.name], samples[SECURE[kind].name])
    headings = ["throughput with TLS and a password / without", *rows[LOADS[0]]]
    print()
    print(format_table(headings, ([load, *row.values()] for load, row in rows.items())))


if __name__ == "__main__":
    main()
