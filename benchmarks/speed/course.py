"""Counts the operations of the course's lab 3 tests in real time, beside the handout's sample.

    python -m benchmarks.speed.course [TEST...]

The tests run as in `quorate lab handout --clock real`, and their histories are checked. All of them
take a little over six minutes.
"""

import argparse
import sys

from benchmarks.harness.tables import format_table

from quorate.lab.environment.world import SECOND_US, Edition
from quorate.lab.planned_runs import PlannedRun, run_planned
from quorate.lab.runner import ClockKind

SAMPLE = {
    "TestBasic3A": [(15.1, 12882, 2587)],
    "TestConcurrent3A": [(15.3, 9678, 3666)],
    "TestUnreliable3A": [(17.1, 4306, 1002)],
    "TestUnreliableOneKey3A": [(0.8, 128, 52)],
    "TestOnePartition3A": [(0.9, 58, 2), (1.0, 54, 3), (1.0, 59, 3)],
    "TestManyPartitionsOneClient3A": [(22.6, 10576, 2548)],
    "TestManyPartitionsManyClients3A": [(22.4, 8404, 3291)],
    "TestPersistOneClient3A": [(19.7, 13978, 2821)],
    "TestPersistConcurrent3A": [(19.2, 10498, 4027)],
    "TestPersistConcurrentUnreliable3A": [(20.5, 4618, 997)],
    "TestPersistPartition3A": [(26.2, 9816, 3907)],
    "TestPersistPartitionUnreliable3A": [(29.0, 3641, 708)],
    "TestPersistPartitionUnreliableLinearizable3A": [(26.5, 10199, 997)],
    "TestSnapshotRPC3B": [(1.5, 163, 63)],
    "TestSnapshotSize3B": [(0.4, 2407, 800)],
    "TestSnapshotRecover3B": [(19.2, 123372, 24718)],
    "TestSnapshotRecoverManyClients3B": [(18.9, 127387, 58305)],
    "TestSnapshotUnreliable3B": [(16.3, 4485, 1053)],
    "TestSnapshotUnreliableRecover3B": [(20.7, 4802, 1005)],
    "TestSnapshotUnreliableRecoverConcurrentPartition3B": [(27.1, 3281, 535)],
    "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B": [(25.0, 11344, 748)],
}
"""The seconds, calls and operations of each result line in the 2018 handout's sample output."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("tests", nargs="*", metavar="TEST", help="for example, TestBasic3A")
    names = parser.parse_args().tests or list(SAMPLE)
    if unknown := [name for name in names if name not in SAMPLE]:
        parser.error(f"the handout has no test {unknown[0]}; choose from {', '.join(SAMPLE)}")
    plan = [
        PlannedRun(name=name, variant="clerk", seed=1, clock=ClockKind.REAL, edition=Edition.Y2018)
        for name in names
    ]
    outcomes = dict(run_planned(plan, lambda _, line: print(line, flush=True)))
    rows = []
    for planned in plan:
        outcome = outcomes[planned]
        if outcome.failure is not None:
            sys.exit(f"{planned.command}: {outcome.failure}\n{outcome.details}")
        for result, (seconds, _, operations) in zip(
            outcome.results, SAMPLE[planned.name], strict=True
        ):
            times = [f"{result.duration_us / SECOND_US:.1f}", f"{seconds:.1f}"]
            counts = [f"{result.operations:,}", f"{operations:,}"]
            rows.append([result.title.removeprefix("Test: "), *times, *counts])
    print(f"\n{format_table(['test', 'seconds', 'sample', 'operations', 'sample'], rows)}")


if __name__ == "__main__":
    main()
