"""Findings about slow nodes and overload, each from its beginning to its end."""

import contextlib
import signal
import threading

import pytest
from tests.integration.faulty_machines import observe
from tests.integration.findings.observer import impatient
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.machines import Machines
from tests.support.steady import REPORTS_SLOWNESS

pytestmark = [pytest.mark.processes, pytest.mark.long]


@contextlib.contextmanager
def starving(*machines):
    """Lets these nodes run for only an eighth of the time."""
    stop = threading.Event()

    def interrupt():
        while not stop.is_set():
            for number, seconds in ((signal.SIGSTOP, 0.0875), (signal.SIGCONT, 0.0125)):
                for machine in machines:
                    machine.signal(number)
                stop.wait(seconds)

    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def test_slow_nodes(tmp_path, monkeypatch):
    """A leader with an eighth of its CPU served a tenth of the commands, and nothing was wrong."""
    monkeypatch.setenv(REPORTS_SLOWNESS, "1")
    with Machines(tmp_path, impatient(), PATIENT_FOLLOWERS) as machines:
        nodes = machines.found(3)
        leader = machines.leader(nodes)
        with starving(leader):
            assert "`quorate member transfer`" in observe(leader).sees("leader-starved")
            machines.member("transfer")
            observe(leader).sees_end("leader-starved")
