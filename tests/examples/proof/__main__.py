"""The example bank on real processes, through kills, lost disks, a fourth member and an upgrade.

    .venv/bin/python -m tests.examples.proof --seconds 300

Customers pay through the bank's HTTP interface, and keep their own ledger. Each receipt and each
balance must match the ledger, at the end on every member. `make test-processes` includes a short
version of this test.

A seed fixes the order of the faults, but not the timing. A failed run keeps its logs and data.
"""

import random
import secrets
import shutil
import tempfile
import time
from pathlib import Path

import click
from tests.examples.proof.faults import GROWTH, REPEATABLE, prove


def plan(rng, seconds):
    """Yields random faults, and the steps of `GROWTH` at equal intervals."""
    for step in [*GROWTH, None]:
        end = time.perf_counter() + seconds / (len(GROWTH) + 1)
        while time.perf_counter() < end:
            yield rng.choice(REPEATABLE)
        if step is not None:
            yield step


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--seconds", type=click.IntRange(min=1), default=300)
@click.option("--seed", type=int, default=lambda: secrets.randbelow(10**6), show_default="random")
def main(seconds, seed):
    directory = Path(tempfile.mkdtemp(prefix="quorate-bank-"))
    print(f"seed {seed}, in {directory}")
    faults = plan(random.Random(seed), seconds)
    prove(directory, faults, random.Random(seed), customers=12, payments=200)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
