"""Counts the operations of two tests of MIT's course in real time, beside the course's samples.

    python -m benchmarks.course

The tests run as in `quorate lab --clock real --variant clerk`, and their histories are checked.
"""

import argparse
import sys

from benchmarks.harness.tables import format_table

from quorate.testing.lab.environment.world import Edition
from quorate.testing.lab.jobs import Job, run_jobs
from quorate.testing.lab.runner import ClockKind

SAMPLES = {"TestSnapshotRecover3B": 24_718, "TestSnapshotRecoverManyClients3B": 58_305}


def main() -> None:
    argparse.ArgumentParser(description=__doc__.partition("\n")[0]).parse_args()
    jobs = [
        Job(name=name, variant="clerk", seed=1, clock=ClockKind.REAL, edition=Edition.Y2018)
        for name in SAMPLES
    ]
    rows = []
    for job, outcome in run_jobs(jobs, lambda _, line: print(line, flush=True)):
        if outcome.failure is not None:
            sys.exit(f"{job.command}: {outcome.failure}\n{outcome.details}")
        (result,) = outcome.results
        rows.append([f"`{job.name}`", f"{result.operations:,}", f"{SAMPLES[job.name]:,}"])
    print(f"\n{format_table(['operations', 'Quorate', 'sample of the course'], rows)}")


if __name__ == "__main__":
    main()
