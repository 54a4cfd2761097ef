"""Counts the operations of two tests of MIT's course in real time, beside the course's samples.

    python -m benchmarks.course

The tests run as in `quorate lab --clock real --variant clerk`, and their histories are checked.
"""

import argparse
import sys

from benchmarks.harness.tables import format_table

from quorate.testing.lab.environment.world import Edition
from quorate.testing.lab.planned_runs import PlannedRun, run_planned
from quorate.testing.lab.runner import ClockKind

SAMPLES = {"TestSnapshotRecover3B": 24_718, "TestSnapshotRecoverManyClients3B": 58_305}


def main() -> None:
    argparse.ArgumentParser(description=__doc__.partition("\n")[0]).parse_args()
    plan = [
        PlannedRun(name=name, variant="clerk", seed=1, clock=ClockKind.REAL, edition=Edition.Y2018)
        for name in SAMPLES
    ]
    rows = []
    for planned, outcome in run_planned(plan, lambda _, line: print(line, flush=True)):
        if outcome.failure is not None:
            sys.exit(f"{planned.command}: {outcome.failure}\n{outcome.details}")
        (result,) = outcome.results
        rows.append([f"`{planned.name}`", f"{result.operations:,}", f"{SAMPLES[planned.name]:,}"])
    print(f"\n{format_table(['operations', 'Quorate', 'course sample'], rows)}")


if __name__ == "__main__":
    main()
