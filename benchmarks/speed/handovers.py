"""Measures the handovers per second of a contended lock, beside etcd's lock service.

    python -m benchmarks.speed.handovers [--contenders 2 10 50] [--rounds 10] [--seconds 1]

Each contender has a connection of its own, and the connections are spread over three nodes. It
acquires the lock, releases it at once, and joins the queue again. Only grants to another contender
than the last holder count. The load generator is the client of both systems, so neither pays for
Python: it calls the Clerk's script on Quorate, and `Lock` and `Unlock` on etcd. Leases are taken
for ten minutes, and never renewed. The script is sent without a Clerk's session, so these are the
rates of the servers, not those of `Clerk.lock`.

A lock that is released at once cannot be seen to have two holders. So each row begins with a turn
in which a holder keeps the lock for 10 ms, and any other grant in that time is an error.

The ratio is the geometric mean over the rounds, with its 95% interval. Above 1, Quorate is ahead.
"""

import argparse
import statistics
from collections.abc import Sequence

from benchmarks.harness.systems.coordination_loads import lock_load, quorate_and_etcd
from benchmarks.harness.systems.load import Sample, run_load
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import alternate, format_ratio

CHECKED_HOLD_S = 0.01
HEADER = """\
| contenders | Quorate | etcd | ratio | node CPU time | client CPU time |
|---|---|---|---|---|---|"""


def measure(
    systems: Sequence[System], contenders: int, *, rounds: int, seconds: float
) -> list[list[Sample]]:
    for system in systems:
        run_load(system, lock_load(system, contenders, CHECKED_HOLD_S), seconds=seconds)
    loads = {system: lock_load(system, contenders) for system in systems}
    return alternate(systems, lambda each: run_load(each, loads[each], seconds=seconds), rounds)


def format_row(contenders: int, pair: list[list[Sample]]) -> str:
    rates = [[sample.rate for sample in samples] for samples in pair]
    nodes = [[sample.server_cpu_us for sample in samples] for samples in pair]
    client = [[sample.client_cpu_us for sample in samples] for samples in pair]
    cells = (
        str(contenders),
        *(f"{statistics.median(each):,.0f}/s" for each in rates),
        format_ratio(*rates),
        " and ".join(f"{statistics.median(each):,.0f} µs" for each in nodes),
        " and ".join(f"{statistics.median(each):,.0f} µs" for each in client),
    )
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--contenders", type=int, nargs="+", default=[2, 10, 50])
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=1, help="duration of each turn")
    arguments = parser.parse_args()
    rounds, seconds = arguments.rounds, arguments.seconds
    if rounds < 2:
        parser.error("an interval needs at least two --rounds")
    if min(arguments.contenders) < 2:
        parser.error("a handover needs at least two --contenders")
    with quorate_and_etcd() as systems:
        print(f"{rounds} rounds with turns of {seconds:g} s\n\n{HEADER}")
        for contenders in arguments.contenders:
            pair = measure(systems, contenders, rounds=rounds, seconds=seconds)
            print(format_row(contenders, pair), flush=True)


if __name__ == "__main__":
    main()
