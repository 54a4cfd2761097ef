"""Scenario 14 with real processes: the wall clock of the leader's machine is set a year ahead.

`test_clocks.py` tells the story. libfaketime gives each node a wall clock of its own, which a file
controls while the node runs; all other clocks are those of the machine.
"""

import time

import pytest
from tests.support.cluster import PATIENT_FOLLOWERS, Connection
from tests.support.eventually import eventually
from tests.support.faketime import faketime_library

from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.local_ports import LOOPBACK

pytestmark = pytest.mark.processes

NOTICED_WITHIN_S = 2.0
"""Each node reads the file of its clock once a second."""


@pytest.fixture
def cluster(machines, monkeypatch):
    """Three nodes on machines whose wall clocks can be set."""
    library = faketime_library()

    def prepare(machine):
        machine.directory.mkdir(parents=True)
        set_clock(machine, "+0")
        monkeypatch.setenv("FAKETIME_TIMESTAMP_FILE", str(machine.directory / "clock"))

    with monkeypatch.context() as patches:
        patches.setenv("LD_PRELOAD", library)
        patches.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        patches.setenv("FAKETIME_CACHE_DURATION", "1")
        return machines.found(3, options=PATIENT_FOLLOWERS, prepare=prepare)


def set_clock(machine, offset):
    """Sets the wall clock of a machine, relative to the true one."""
    new = machine.directory / "new clock"
    new.write_text(offset)
    new.rename(machine.directory / "clock")


class Session:
    """A client's session; it repeats each append, at any node, until it gets a reply."""

    def __init__(self, machine):
        self._id = eventually(lambda: call(machine, "QUORATE.SESSION"), "a session is opened")

    def append(self, machine, number, element):
        """Appends under a number; returns the length of the value after it."""

        def append():
            return call(machine, "ONCE", self._id, number, number - 1, "APPEND", "k", element)

        return eventually(append, f"append {number} is answered")


def call(machine, *arguments):
    """Returns the reply, a number; None if there was no leader. An expired session is an error."""
    with Connection((LOOPBACK, machine.port)) as connection:
        reply = connection.call(*arguments)
    if isinstance(reply, ErrorReply):
        assert reply.code in ("UNKNOWN", "NOTEXECUTED"), reply
        return None
    assert isinstance(reply, int)
    return reply


def logged_year(machine):
    """Returns the year in the last line of a node's log."""
    return int(machine.log.splitlines()[-1][:4])


@pytest.mark.soak  # in CI, test_clocks.py lists the modules that read this clock
@pytest.mark.real_timeouts
def test_wall_clock_jump_expires_nothing(cluster, machines):
    session = Session(cluster[0])
    assert session.append(cluster[0], 1, "x") == 1
    leader = machines.leader(cluster)
    set_clock(leader, "+1y")
    noticed_at = time.perf_counter() + NOTICED_WITHIN_S

    def repeat():
        assert [session.append(machine, 1, "x") for machine in cluster] == [1, 1, 1]
        return time.perf_counter() > noticed_at

    eventually(repeat, "the clock has jumped")
    assert machines.leader(cluster) is leader, "another node leads"
    assert session.append(leader, 2, "y") == 2

    # Check that its clock has jumped. The next leader goes on with the session.
    leader.stop()
    others = [machine for machine in cluster if machine is not leader]
    assert [logged_year(machine) - logged_year(leader) for machine in others] == [-1, -1]
    for machine in others:
        assert session.append(machine, 2, "y") == 2
    assert session.append(others[0], 3, "z") == 3
