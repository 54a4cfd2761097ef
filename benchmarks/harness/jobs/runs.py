"""Sends jobs, and waits for them."""

import subprocess
import sys

from benchmarks.harness.jobs.ledger import Ledger
from benchmarks.harness.jobs.programs import INSTALLED, Supervisor
from benchmarks.harness.jobs.servers import wait_for
from tests.support.networks import why_impossible

PRODUCER_TIMEOUT_S = 600.0


def exit_if_impossible() -> None:
    if not INSTALLED.exists():
        sys.exit("the programs are not installed: run `make bench-jobs`")
    if reason := why_impossible():
        sys.exit(reason)


def finish(process: subprocess.Popen[bytes]) -> None:
    if process.wait(PRODUCER_TIMEOUT_S) != 0:
        raise subprocess.CalledProcessError(process.returncode, process.args)


def wait_for_event(ledger: Ledger, event: str, jobs: range, count: int) -> None:
    """Waits until `count` of the jobs have had the event. Times out only if nothing progresses."""

    def count_now() -> int:
        ledger.read()
        return ledger.count(event, jobs)

    while (before := count_now()) < count:
        wait_for(lambda before=before: count_now() > before, f"the next line `{event}`")


def run_without_faults(supervisor: Supervisor, ledger: Ledger, jobs: range, seconds: float) -> None:
    finish(supervisor.produce(jobs, seconds))
    wait_for_event(ledger, "ran", jobs, len(jobs))
