"""Members join, leave and restart under load, without errors or long pauses for clients."""

import signal
import time

import pytest
from tests.integration.load import Ledger
from tests.integration.steady_load import MachineStalls, SteadyLoad
from tests.support.cluster import PATIENT_FOLLOWERS

from quorate.client.clerk.blocking import Clerk

pytestmark = pytest.mark.processes

SERVE_OPTIONS = PATIENT_FOLLOWERS
ELECTION_TIMEOUT_S = 3.0
"""Clients would wait at least this long if an election had to wait for its timeout."""
COMMAND_TIMEOUT_S = 60.0
"""Of the nodes that stop all at once."""


def check_ledger(ledger, load, machines):
    """Checks that all nodes have the same values, without lost or doubled appends."""
    values = []
    for machine in machines:
        with Clerk(machine.client) as clerk:
            values.append([clerk.get(key) for key in load.keys])
    assert values[1:] == values[:-1]
    ledger.check(values[0])


# --------------------------------------------------------------------- joining and leaving


class Change:
    """Adds and removes members under load.

    Args:
        machines: the nodes of the cluster.
        load: the load.
        pause: how many appends to wait for after each change.
    """

    def __init__(self, machines, load, *, pause):
        self._machines = machines
        self._load = load
        self._pause = pause

    def join(self, *new):
        for machine in new:
            self._machines.join(machine)
            self._load.wait_for_appends(self._pause)

    def leave(self, machine):
        self._machines.remove(machine)
        self._load.wait_for_appends(self._pause)


@pytest.mark.long
def test_joining_and_leaving(machines):
    # One node becomes three; then a fourth replaces the first, which has led until then.
    first, two, three, four = [*machines.found(1), *map(machines.new, (2, 3, 4))]
    ledger = Ledger()
    with SteadyLoad(machines.servers, ledger, "members") as load:
        change = Change(machines, load, pause=100)
        change.join(two, three)
        assert machines.leader(machines.running) is first
        change.join(four)
        change.leave(first)
        assert machines.members([two, three, four]) == {2: True, 3: True, 4: True}
    print(load.report())
    check_ledger(ledger, load, [two, three, four])
    assert load.failures == []


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(600)
def test_all_members_are_replaced(machines):
    # One node becomes five, then three; then each of these is replaced by a new machine.
    first, *others = [*machines.found(1), *map(machines.new, range(2, 9))]
    ledger = Ledger()
    with SteadyLoad(machines.servers, ledger, "members") as load:
        change = Change(machines, load, pause=2000)
        change.join(*others[:4])
        assert machines.members(machines.running) == dict.fromkeys(range(1, 6), True)
        change.leave(machines.leader(machines.running))
        change.leave(machines.running[0])
        old = list(machines.running)
        assert machines.members(old) == dict.fromkeys((m.node for m in old), True)
        for machine, replacement in zip(old, others[4:], strict=True):
            change.join(replacement)
            change.leave(machine)
        assert machines.members(others[4:]) == {6: True, 7: True, 8: True}
    print(load.report())
    check_ledger(ledger, load, others[4:])
    assert load.failures == []
    for kind in ("Clerk", "AsyncClerk", "redis-py"):
        assert load.percentile(kind, 0.99) < ELECTION_TIMEOUT_S
    assert first.log.count("was removed from the cluster") > 0


# --------------------------------------------------------------------- restarts


def rolling_restart(machines, members, load):
    """Stops and starts each node, the leader first."""
    leader = machines.leader(members)
    for machine in [leader, *(m for m in members if m is not leader)]:
        load.wait_for_appends(200)
        took = machine.stop()
        print(f"node {machine.node} had stopped after {took * 1000:.0f} ms")
        load.wait_for_appends(200)
        machine.start()
        machines.wait_until_following(machine)
    load.wait_for_appends(200)


def check_clients_were_served(load, stalls):
    gap_s = load.longest_gap_s(stalls)
    print(f"{load.report()}; longest gap beyond the machine's stalls {gap_s * 1000:.0f} ms")
    assert load.failures == []
    for kind in ("Clerk", "AsyncClerk", "redis-py"):
        assert load.percentile(kind, 0.99) < ELECTION_TIMEOUT_S
    assert gap_s < ELECTION_TIMEOUT_S


@pytest.mark.soak
@pytest.mark.serial
def test_rolling_restart(machines, tmp_path):
    members = machines.found(3)
    ledger = Ledger()
    with (
        MachineStalls(tmp_path / "synced") as stalls,
        SteadyLoad(machines.servers, ledger, "rolling") as load,
    ):
        rolling_restart(machines, members, load)
    check_ledger(ledger, load, members)
    check_clients_were_served(load, stalls)


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(900)
def test_twenty_rolling_restarts(machines, tmp_path):
    # Without snapshots, each start would replay all earlier rounds, while the load adds to them.
    machines.serve_options = (*SERVE_OPTIONS, "--max-raft-state=2MiB")
    members = machines.found(3)
    ledger = Ledger()
    with (
        MachineStalls(tmp_path / "synced") as stalls,
        SteadyLoad(machines.servers, ledger, "rolling") as load,
    ):
        for _ in range(20):
            rolling_restart(machines, members, load)
    check_ledger(ledger, load, members)
    check_clients_were_served(load, stalls)


def found_patient_nodes(machines):
    machines.serve_options = (*SERVE_OPTIONS, f"--command-timeout-s={COMMAND_TIMEOUT_S}")
    return machines.found(3)


def stop_all(members, load):
    """Stops all nodes at once under load, and starts them again."""
    load.wait_for_appends(300)
    began = time.perf_counter()
    for machine in members:
        machine.signal(signal.SIGTERM)
    assert [machine.wait() for machine in members] == [0, 0, 0]
    took = time.perf_counter() - began
    print(f"all had stopped after {took:.2f} s")
    assert took < COMMAND_TIMEOUT_S, "a node has waited for commands in vain"
    for machine in members:
        machine.start()
    load.wait_for_appends(100)


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.fresh_processes
def test_stop_all(machines):
    members = found_patient_nodes(machines)
    ledger = Ledger()
    with SteadyLoad(machines.servers, ledger, "all") as load:
        stop_all(members, load)
    print(load.report())
    check_ledger(ledger, load, members)


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(900)
@pytest.mark.fresh_processes
def test_stop_all_twenty_times(machines):
    members = found_patient_nodes(machines)
    ledger = Ledger()
    with SteadyLoad(machines.servers, ledger, "all") as load:
        for _ in range(20):
            stop_all(members, load)
    print(load.report())
    check_ledger(ledger, load, members)
