"""The runs of a swarm: options, counted events, failures, and how they are reduced."""

from collections import deque
from functools import cache

import msgspec
import pytest
from tests.planted_bugs.plants import raft_plants, storage_plants
from tests.simulated_clusters.cluster import started
from tests.support.soak import new_seeds

from quorate.kv.catalogue import COMMANDS
from quorate.node.gateway import OpenConnections
from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.simulator.checks.healing import check_memory
from quorate.simulator.faults.kinds import damage_log
from quorate.simulator.faults.schedule import KINDS
from quorate.simulator.machines.network import Network
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions, draw_options
from quorate.simulator.violations import InvariantError
from quorate.verification.swarm.rare_events import RARE_EVENTS
from quorate.verification.swarm.runs import record, shrink, simulate
from quorate.verification.swarm.world import World, is_client_name

OPTIONS = RunOptions(seed=7, seconds=4)


def changed(**options):
    return msgspec.structs.replace(OPTIONS, **options)


@cache
def result_of(options):
    """Simulates a run of the product as it is, once for all tests."""
    return simulate(options)


def faults_of(options):
    result = result_of(options)
    assert result.failure is None
    return result.faults


# ---------------------------------------------------------------------- options


def test_missing_options_are_drawn():
    assert draw_options(17, seconds=60) == draw_options(17, seconds=60)
    drawn = [draw_options(seed, seconds=60) for seed in range(100)]
    assert {options.churn for options in drawn} == {False, True}
    assert {options.slices for options in drawn} == {False, True}
    assert {options.zones for options in drawn} == {False, True}
    assert len({options.tempo for options in drawn}) > 2
    for churn in (False, True):
        given = draw_options(17, seconds=5, churn=churn, tempo=3, slices=False, zones=False)
        assert given == RunOptions(seed=17, seconds=5, churn=churn, tempo=3)


@pytest.mark.long
def test_left_out_fault_changes_no_other():
    before = faults_of(OPTIONS)
    missing = max(before, key=lambda kind: before[kind])
    after = faults_of(changed(without=(missing,)))
    assert after == {kind: count for kind, count in before.items() if kind != missing}


@pytest.mark.long
def test_left_out_client_does_nothing():
    world = World(OPTIONS)
    assert {"clerk-0", "plain-1", "reader-0"} <= set(world.clients)
    report = World(changed(without=world.clients)).run()
    assert (report.acknowledged, report.reads) == (1, 0), "only the client of the last phase"


@pytest.mark.long
def test_slower_tempo_has_fewer_faults():
    clients = World(OPTIONS).clients
    fast = faults_of(changed(seconds=10, without=clients))
    slow = faults_of(changed(seconds=10, without=clients, tempo=10))
    assert sum(slow.values()) < sum(fast.values()) / 2


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, *new_seeds(3)])
def test_no_fault_continues_after_healing(seed, monkeypatch):
    """Faults with several steps must not go on: links that flap, a leader that is to be paused."""
    healed = []
    late = []
    heal, cut, pause = Network.heal, Network.cut, SimulatedServer.pause

    def noted_heal(self):
        heal(self)
        healed.append(1)

    def noted_cut(self, links):
        links = list(links)
        if len(healed) > 1:  # the first time, a minority may be cut off on purpose
            late.append(f"cut {links}")
        cut(self, links)

    def noted_pause(self, duration_us):
        if healed:
            late.append("pause")
        pause(self, duration_us)

    monkeypatch.setattr(Network, "heal", noted_heal)
    monkeypatch.setattr(Network, "cut", noted_cut)
    monkeypatch.setattr(SimulatedServer, "pause", noted_pause)
    others = tuple(kind for kind in KINDS if kind not in ("flap", "freeze leader"))
    assert simulate(RunOptions(seed=seed, seconds=4, without=others)).failure is None
    assert healed
    assert not late


# ---------------------------------------------------------------------- what is counted
@pytest.mark.long
@pytest.mark.interpreted
def test_rare_events_are_counted_in_a_run():
    functions = [getattr(event.owner, event.function) for event in RARE_EVENTS]
    result = simulate(OPTIONS)
    assert [getattr(event.owner, event.function) for event in RARE_EVENTS] == functions
    assert set(result.rare_events) == {event.name for event in RARE_EVENTS}
    assert result.rare_events["a follower's log ends too early"] > 0


def test_names_are_unique():
    assert len({event.name for event in RARE_EVENTS}) == len(RARE_EVENTS)
    assert len(set(KINDS)) == len(KINDS)


@pytest.mark.long
def test_counting_changes_nothing():
    assert World(OPTIONS).run() == result_of(OPTIONS).report


# ---------------------------------------------------------------------- failures


@pytest.fixture
def lost_votes(monkeypatch):
    raft_plants.vote_not_persisted(monkeypatch)


@pytest.mark.long
@pytest.mark.usefixtures("lost_votes")
@pytest.mark.interpreted
def test_failure_is_described():
    failure = simulate(OPTIONS).failure
    assert failure.kind == "InvariantError"
    assert "but its disk" in failure.text
    assert failure.where.startswith("durable_record.py:")
    assert 0 < failure.at_us <= 4_000_000
    assert record(OPTIONS).failure.text == failure.text


@pytest.mark.long
@pytest.mark.usefixtures("lost_votes")
@pytest.mark.interpreted
def test_failed_run_is_reduced():
    failed = simulate(changed(seconds=20))
    smallest = shrink(failed)
    assert smallest.failure.where == failed.failure.where
    assert smallest.options.seconds < failed.options.seconds
    assert set(failed.failure.clients) <= set(smallest.options.without), "it fails without clients"
    assert simulate(smallest.options).failure == smallest.failure


@pytest.mark.interpreted
def test_any_exception_is_a_failure(monkeypatch):
    def broken(*_arguments):
        raise ZeroDivisionError("as in a bug")

    monkeypatch.setattr(Raft, "_become_leader", broken)
    failure = simulate(OPTIONS).failure
    assert (failure.kind, failure.text) == ("ZeroDivisionError", "as in a bug")


@pytest.mark.interpreted
@pytest.mark.long
def test_memory_leak_is_a_failure(monkeypatch):
    leaked = []
    receive = OpenConnections.client_data

    def leaking(self, connection, data, now):
        leaked.append(bytes(bytearray(data)))
        vars(self)["leaked"] = leaked
        receive(self, connection, data, now)

    monkeypatch.setattr(OpenConnections, "client_data", leaking)
    assert "is idle, has" in simulate(changed(seconds=10)).failure.text


@pytest.mark.long
@pytest.mark.interpreted
def test_objects_of_a_node_are_counted():
    world = World(OPTIONS)
    world.run()
    node = world.nodes[NodeId(1)]
    check_memory(NodeId(1), node, keys=20, clients=3)
    # A run once failed for the ids of 477 lost proposals, which are remembered up to a limit.
    vars(node)["history"] = deque(range(10_000), maxlen=10_000)
    check_memory(NodeId(1), node, keys=20, clients=3)
    vars(node)["leaked"] = deque(range(1_000, 11_000))
    with pytest.raises(InvariantError, match=r"holds 1[01]\d{3} "):
        check_memory(NodeId(1), node, keys=20, clients=3)
    # Only tables of commands are left out, not every dict that refers to commands.
    vars(node)["leaked"] = dict.fromkeys(range(1_000, 11_000), COMMANDS[b"GET"])
    with pytest.raises(InvariantError, match=r"holds 1[01]\d{3} "):
        check_memory(NodeId(1), node, keys=20, clients=3)


@pytest.mark.interpreted
def test_unnoticed_damage_is_a_failure():
    server = started().followers[1]  # where the drawn byte is one that this bug overlooks
    with pytest.MonkeyPatch.context() as patches:
        storage_plants.corruption_called_torn_tail(patches)
        with pytest.raises(InvariantError, match="has not noticed that its log is damaged"):
            damage_log(server)


@pytest.mark.long
def test_noticed_damage_costs_the_disk():
    server = started().followers[0]
    before = server.disk.data_id
    assert damage_log(server)
    assert server.disk.data_id != before
    assert not server.is_up


def test_replay_command_can_leave_out_any_client():
    """`--without` rejected some names, so a reduced failure could not be replayed."""
    workloads = "users collections scripts queues coordination proxy redis_clients upgrade slices"
    options = changed(**dict.fromkeys(workloads.split(), True))
    assert [name for name in World(options).clients if not is_client_name(name)] == []
    assert "--foundings 0" in options.command
