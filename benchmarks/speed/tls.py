"""Measures what TLS and a password cost, for three nodes of Quorate and for one Redis server.

    python -m benchmarks.tls [--rounds 6] [--seconds 0.4]

All four systems run together and take short turns, as in `benchmarks.comparison`. A ratio is that
of turns in the same round, with its 95% confidence interval.
"""

import argparse
import contextlib
import statistics
import sys
from collections.abc import Sequence

from benchmarks.harness.systems.load import Sample, percentiles_ms
from benchmarks.harness.systems.other_systems import Redis, SecureRedis
from benchmarks.harness.systems.quorate import Quorate, SecureQuorate
from benchmarks.harness.turns import installed, mean_ratio, measure, started, warm_up

SECURE = {Quorate: SecureQuorate, Redis: SecureRedis}
LOADS = (
    "SET, 1 connection",
    "SET, 50 connections",
    "SET, 50 connections, pipelines of 16",
    "GET, 50 connections",
)


def compare(plain: Sequence[Sample], secure: Sequence[Sample]) -> list[str]:
    both = (plain, secure)
    mean, low, high = mean_ratio([b.rate / a.rate for a, b in zip(*both, strict=True)])
    return [
        *(f"{statistics.median(s.rate for s in each):,.0f}" for each in both),
        f"{mean:.2f} ({low:.2f} - {high:.2f})",
        " / ".join(f"{percentiles_ms(each)[1]:.2f}" for each in both),
    ]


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
    for kind, version in versions.items():
        print(f"\n{kind.name}: {version}\n")
        print("| load | plain, per second | with TLS | ratio | p99, ms |")
        print("|---|---|---|---|---|")
        for load, samples in results.items():
            cells = compare(samples[kind.name], samples[SECURE[kind].name])
            print(f"| {load} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
