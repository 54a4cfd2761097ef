"""Nodes die, are replaced and upgraded while they archive; then noted moments are restored.

    .venv/bin/python -m tests.archive.chaos --seconds 600 --store s3

Three real nodes start on the previous release, are upgraded one by one, and then archive, while
clients write all kinds of data. Nodes are killed, lose their disks and are replaced, and the store
is sometimes unreachable. Afterwards, `quorate verify` must find no gap. A moment that is restored
by index must match the digest that a node had at that index, and a node must be able to serve it.
A moment that is restored by time must match what a client had written by then, to within a second.

A seed fixes the order of the faults and the commands of the clients, but not the timing. A failed
run keeps its logs and data.
"""

import contextlib
import random
import secrets
import shutil
import sys
import tempfile
from pathlib import Path

import click
from tests.archive.chaos.audit import Audit
from tests.archive.chaos.faults import LOG_WITHOUT_ARCHIVE, Faults
from tests.archive.chaos.observer import Observer
from tests.archive.chaos.stores import open_place
from tests.archive.chaos.writers import KINDS, STORY, Writers
from tests.archive.stores import s3_server
from tests.integration.compatibility.released import PREVIOUS, NoHistoryError, released_python
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import steady

from quorate.client.clerk.blocking import Clerk

MOMENTS_PER_DATE = 4


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option(
    "--seconds",
    type=click.IntRange(min=1),
    default=600,
    help="How long faults go on. A short run lasts until each fault has happened.",
)
@click.option("--seed", type=int, default=lambda: secrets.randbelow(10**6), show_default="random")
@click.option("--store", type=click.Choice(["folder", "s3"]), default="folder")
@click.option(
    "--moments",
    type=click.IntRange(min=1),
    default=20,
    help="How many to restore by their index; a quarter as many are restored by their time.",
)
def main(seconds, seed, store, moments):
    if store == "s3" and s3_server.PROGRAM is None:
        raise click.ClickException(
            "there is no MinIO in build/minio: see docs/internals/testing.md"
        )
    directory = Path(tempfile.mkdtemp(prefix="quorate-chaos-"))
    print(f"--seconds {seconds} --seed {seed} --store {store}; logs and data are in {directory}")
    try:
        released = steady(python=released_python(PREVIOUS))
    except NoHistoryError as error:
        raise click.ClickException(str(error)) from error
    with open_place(store, directory / "store") as place:
        run = Run(Machines(directory / "machines", released), place, seed)
        run.inflict(seconds)
        run.audit(moments, directory / "restored")
    for problem in run.problems:
        print(f"FAILED: {problem}")
    if run.problems:
        sys.exit(1)
    shutil.rmtree(directory)
    print("passed")


class Run:
    """One run: first `inflict`, then `audit`.

    Attributes:
        problems: a line for each failure.
    """

    def __init__(self, machines, place, seed):
        self.problems = []
        self._machines = machines
        self._place = place
        self._seed = seed
        self._rng = random.Random(seed)

    def inflict(self, seconds):
        """Runs the cluster under writes and faults, and stops it in the end."""
        machines = self._machines
        with contextlib.ExitStack() as stack:
            stack.callback(lambda: [machine.kill() for machine in machines.all])
            machines.found(3, cluster_id="chaos", options=[LOG_WITHOUT_ARCHIVE])
            self._writers = writers = Writers(machines.servers, self._seed)
            self._observer = Observer(machines.servers, self._seed)
            faults = Faults(machines, self._place, self._rng, seconds)
            with self._observer, writers:
                eventually(lambda: writers.story, "the cluster is written to")
                faults.upgrade()
                self._first = faults.wait_for_archive()
                faults.run()
                eventually(
                    lambda: writers.problems or writers.done.keys() == set(KINDS),
                    "all kinds of data were written",
                )
            self._last = faults.wait_for_archive()
            with Clerk(machines.servers) as clerk:
                self._story = clerk.get(STORY, timeout=HANG_S)
            for machine in machines.all:
                machine.stop()  # in order: a node that stands by may still have to fill a gap
        print(f"\nevents: {_counts(faults.done)}")
        print(f"writes: {len(writers.story)} appends of a Clerk; {_counts(writers.done)}")
        print(f"failures of the store that nodes reported: {len(self._observer.troubles)}")
        writers.ledger.check([self._story])
        self.problems += sorted(writers.problems)
        self.problems += [f"false alarm: {each}" for each in sorted(self._observer.false_alarms)]
        self.problems += [
            f"there is a traceback in {machine.directory / 'log'}"
            for machine in machines.all
            if "Traceback" in machine.log
        ]

    def audit(self, moments, directory):
        """Verifies the archive, and restores some of its moments."""
        audit = Audit(self._place.location, directory)
        audit.verify(first=self._first, last=self._last)
        notes = audit.restorable(self._observer.notes)
        print(f"noted: {len(self._observer.notes)} states, of {len(notes)} restorable indices")
        dates_ms = [note.date_ms for note in notes if audit.has_date(note.date_ms)]
        if len(dates_ms) < moments:
            self.problems.append(f"fewer than {moments} moments were noted: give more --seconds")
        else:
            audit.restore_indices(self._rng.sample(notes, moments), self._story)
            dates_ms = self._rng.sample(dates_ms, -(-moments // MOMENTS_PER_DATE))
            audit.restore_dates(dates_ms, self._story, self._writers.story)
        self.problems += audit.problems


def _counts(counter):
    return ", ".join(f"{count} {name}" for name, count in sorted(counter.items()))


if __name__ == "__main__":
    main()
