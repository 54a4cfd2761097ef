"""The guard alone: the test takes the place of `quorate lock`, and needs no cluster."""

import contextlib
import errno
import os
import signal
import subprocess
import sys

import pytest

from quorate.cli.coordination import guard
from quorate.cli.coordination.guard import MESSAGE, GuardRequest, Report, uptime_s

pytestmark = pytest.mark.processes

HOUR_S = 3600
STUBBORN_DAEMON = "(setsid sh -c 'trap \"\" TERM; echo ready; exec sleep 3600' &)"


class Guard:
    def __init__(self, process, requests, reports):
        self.output = process.stdout
        self.requests = requests
        self._reports = reports

    def request(self, request, number):
        self.requests.write(MESSAGE.pack(request, number))

    def report(self):
        return MESSAGE.unpack(self._reports.read(MESSAGE.size))

    def wait_until_ready(self):
        assert self.report()[0] == Report.STARTED
        assert self.output.readline() == "ready\n"


@contextlib.contextmanager
def guarding(*words, grace_s=HOUR_S, lease_s=2 * HOUR_S):
    """The output ends only when all descendants have, so reading it shows that none is left."""
    (its_requests, requests), (reports, its_reports) = os.pipe(), os.pipe()
    numbers = map(str, (its_requests, its_reports, grace_s, uptime_s() + lease_s))
    with (
        subprocess.Popen(
            [sys.executable, "-m", guard.__name__, *numbers, *words],
            pass_fds=(its_requests, its_reports),
            stdout=subprocess.PIPE,
            text=True,
        ) as process,
        os.fdopen(requests, "wb", 0) as request_file,
        os.fdopen(reports, "rb", 0) as report_file,
    ):
        os.close(its_requests)
        os.close(its_reports)
        yield Guard(process, request_file, report_file)


def test_sigterm_comes_a_grace_period_before_the_deadline():
    line = "trap 'echo cleaned up; exit 0' TERM; sh -c 'echo ready; exec sleep 3600' & wait"
    with guarding("sh", "-c", line) as running:
        running.wait_until_ready()
        running.request(GuardRequest.DEADLINE, uptime_s() + HOUR_S)
        assert running.report() == (Report.TOO_LATE, 0)
        assert running.output.read() == "cleaned up\n"


def test_sigkill_at_the_deadline_reaches_a_daemon():
    with guarding("sh", "-c", f"{STUBBORN_DAEMON}; sleep 3600") as running:
        running.wait_until_ready()
        running.request(GuardRequest.DEADLINE, uptime_s() + 0.05)
        assert running.report() == (Report.TOO_LATE, 0)
        assert running.output.read() == ""


def test_children_do_not_outlive_the_command():
    with guarding("sh", "-c", f"{STUBBORN_DAEMON}; sleep 3600", grace_s=0.05) as running:
        running.wait_until_ready()
        running.request(GuardRequest.SIGNAL, signal.SIGUSR1)
        assert running.report() == (Report.EXITED, -signal.SIGUSR1)
        assert running.output.read() == ""


def test_nothing_starts_if_the_lease_is_nearly_over():
    with guarding("echo", "started", lease_s=HOUR_S) as running:
        assert running.report() == (Report.TOO_LATE, 0)
        assert running.output.read() == ""


def test_a_program_that_cannot_be_run():
    with guarding(os.devnull) as running:
        assert running.report() == (Report.NOT_STARTED, errno.EACCES)
