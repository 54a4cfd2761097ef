"""Snapshots and digests of a class, on a cluster in memory."""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import gc
import itertools
from dataclasses import dataclass
from typing import Any

import pytest
from tests.classes.versions.nodes import ClassCluster
from tests.classes.versions.releases import host_of
from tests.node.memory_cluster import SECOND

from quorate import Replicated, command, query
from quorate.admin.compare_result import RoundResult
from quorate.admin.errors import CommandFailure
from quorate.classes.machine import ClassMachine
from quorate.node.features.local_calls import CallEnding
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.raft.messages import AppendEntries
from quorate.replica.digester import Digester, digest_in_steps

CLOCK = itertools.count()


class Store(Replicated):
    texts: dict[int, str] = {}
    anything: Any = None

    @command
    def fill(self, count: int) -> None:
        for _ in range(count):
            self.texts[len(self.texts)] = "t" * 8000

    @command
    def keep_a_function(self) -> None:
        self.anything = []
        self.anything.append(print)

    @command
    def read_the_clock(self) -> None:
        self.anything = next(CLOCK)

    @command
    def forget(self) -> None:
        self.anything = None

    @query
    def count(self) -> int:
        return len(self.texts)


@pytest.fixture
def cluster():
    cluster = ClassCluster(Store)
    cluster.call(1, "fill", 100)
    return cluster


def stall_snapshots(cluster, *servers):
    for server in servers:
        server.snapshots_are_stalled = True
        cluster.take_snapshots(server.id)


def test_a_leader_hands_over_once_a_command_waits_for_its_snapshot(cluster):
    leader = cluster.lead()
    walking, free = cluster.followers
    stall_snapshots(cluster, leader, walking)
    cluster.run(2 * SECOND)
    assert cluster.leader is leader
    waiting = cluster.begin(leader.id, "fill", 1)
    cluster.run(SECOND // 4)
    assert waiting.ending is CallEnding.ANSWERED
    assert cluster.leader is free
    cluster.heal()
    assert [cluster.call(node, "count") for node in (1, 2, 3)] == [101] * 3


@pytest.mark.long
def test_handing_over_for_a_snapshot_does_not_lengthen_the_wait_of_a_preferred_leader(cluster):
    preferred = cluster.followers[0]
    cluster.leader.node.parts.get(PreferredLeader).prefer([preferred.id], cluster.now)
    cluster.run(35 * SECOND)
    assert cluster.leader is preferred
    stall_snapshots(cluster, preferred)
    cluster.begin(preferred.id, "fill", 1)
    cluster.run(SECOND)
    assert cluster.leader is not preferred
    assert cluster.leader.node.status().preference.attempts == (0,)


@pytest.fixture
def slow_digests(monkeypatch, cluster):
    """Makes each digest take a second."""

    def slowly(sections, machine):
        until = cluster.now + SECOND
        while cluster.now < until:
            yield b""
        yield from digest_in_steps(sections, machine)

    advance = Digester.advance
    monkeypatch.setattr(
        Digester, "advance", lambda self, now, **_: advance(self, now, hurries=False)
    )
    monkeypatch.setattr("quorate.replica.digester.digest_in_steps", slowly)


def compare_under_load(cluster):
    """Returns what `quorate compare` finds, and how many of 20 commands had to wait."""
    result = RoundResult(cluster.leader.node.status())
    cluster.leader.node.comparer.begin_round(cluster.now)
    delayed = 0
    for _ in range(20):
        call = cluster.begin(cluster.leader.id, "fill", 0)
        cluster.run(SECOND // 4)
        delayed += call.ending is None
    result.update([server.node.status() for server in cluster.up], None)
    return result, delayed


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.usefixtures("slow_digests")
@pytest.mark.parametrize(
    "offset_ms", [0, *(pytest.param(ms, marks=pytest.mark.long) for ms in range(10, 100, 15))]
)
def test_one_node_serves_while_the_others_are_compared(cluster, offset_ms):
    """The offset decides whether the leader drops out before it has the others' reports."""
    cluster.run(1000 * offset_ms)
    first = cluster.leader
    result, delayed = compare_under_load(cluster)
    assert not delayed
    assert result.is_final
    assert "all 3 members have equal contents" in result.conclusion()
    assert f"node {cluster.leader.id}: found equal at index" in "".join(result.lines())
    assert first.node.status().comparison.digest


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.usefixtures("slow_digests")
@pytest.mark.parametrize("wrong", [1, 2, 3])
def test_all_nodes_are_compared_at_once_after_a_difference(cluster, wrong):
    cluster.instance(wrong).texts[0] = "changed"
    result, _ = compare_under_load(cluster)
    assert [server.id for server in cluster.up if server.node.status().quarantine] == [wrong]
    with pytest.raises(CommandFailure, match=f"quorate member heal {wrong}"):
        result.conclusion()


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.usefixtures("slow_digests")
def test_a_digest_that_no_other_node_shares_is_not_called_equal(cluster):
    first, (_, missing) = cluster.leader, cluster.followers
    cluster.instance(first.id).texts[0] = "changed"
    result = RoundResult(first.node.status())
    first.node.comparer.begin_round(cluster.now)
    while not missing.node.status().comparison.digest:
        cluster.begin(cluster.leader.id, "fill", 0)
        cluster.run(SECOND // 50)
    cluster.loses = lambda packet: (
        packet.to == missing.id and isinstance(packet.message, AppendEntries)
    )
    cluster.run(2 * SECOND)
    result.update([server.node.status() for server in cluster.up], None)
    assert not result.is_final
    cluster.heal()
    cluster.run(5 * SECOND)
    assert first.node.status().quarantine


@pytest.mark.long
def test_commands_wait_while_all_nodes_take_snapshots_but_raft_and_queries_go_on(cluster):
    leader = cluster.lead()
    term = leader.raft.current_term
    stall_snapshots(cluster, *cluster.up)
    assert cluster.call(leader.id, "count") == 100
    waiting = cluster.begin(leader.id, "fill", 1)
    cluster.run(8 * SECOND)
    assert waiting.ending is None
    assert leader.raft.commit_index > leader.node.state.last_applied
    leader.snapshots_are_stalled = False
    cluster.settle()
    assert waiting.ending is CallEnding.ANSWERED
    assert leader.raft.current_term == term
    cluster.install(leader.id, Store)
    assert cluster.call(leader.id, "count") == 101


@pytest.mark.long
def test_a_held_command_takes_effect_once_after_a_change_of_leader(cluster):
    leader = cluster.lead()
    stall_snapshots(cluster, leader)
    waiting = cluster.begin(leader.id, "fill", 1)
    cluster.run(SECOND // 20)
    cluster.isolate(leader.id)
    cluster.run(3 * SECOND)
    cluster.heal()
    cluster.run(SECOND)
    assert not leader.raft.is_leader
    leader.snapshots_are_stalled = False
    cluster.run(SECOND)
    assert waiting.ending is CallEnding.ANSWERED
    assert [cluster.call(node, "count") for node in (1, 2, 3)] == [101] * 3


def test_a_command_right_behind_a_round_of_comparison_waits_for_the_digest(cluster):
    leader = cluster.lead()
    leader.node.comparer.begin_round(cluster.now)
    waiting = cluster.begin(leader.id, "fill", 1)
    cluster.settle()
    assert waiting.ending is CallEnding.ANSWERED
    cluster.run(SECOND)
    (digest,) = {server.node.status().comparison.digest for server in cluster.up}
    assert digest


@pytest.mark.long
def test_the_snapshot_of_the_leader_replaces_one_that_a_follower_is_taking(cluster):
    leader = cluster.lead()
    follower = next(server for server in cluster.up if server is not leader)
    cluster.isolate(follower.id)
    cluster.call(leader.id, "fill", 1)
    cluster.take_snapshots(leader.id)
    follower.snapshots_are_stalled = True
    cluster.take_snapshots(follower.id)
    cluster.heal()
    cluster.run(SECOND)
    assert cluster.call(follower.id, "count") == 101
    assert len(cluster.compare()) == 1


@pytest.mark.long
def test_a_value_that_cannot_be_stored_is_reported_and_stops_no_node(cluster):
    cluster.call(1, "keep_a_function")
    assert cluster.compare() == {""}
    assert "Store.anything[0] cannot be stored" in cluster.findings(1)["snapshot-failed"].cause
    cluster.call(1, "forget")
    cluster.run(10 * SECOND)
    status = cluster[1].node.status()
    assert status.snapshot_index > 0
    assert not status.snapshot_refusal


def test_a_command_that_reads_the_clock_is_found_without_an_operator():
    cluster = ClassCluster(Store, compare_period_s=2)
    cluster.call(1, "read_the_clock")
    cluster.run(3 * SECOND)
    assert "reads a clock" in cluster.findings(1)["replica-quarantined"].action


@pytest.mark.long
def test_a_small_state_is_compared_every_minute():
    """A model whose default is `uuid4`, made in a command, went unnoticed for an hour."""
    cluster = ClassCluster(Store, compare_period_s=3600)
    assert len(cluster.compare()) == 1
    cluster.call(1, "read_the_clock")
    cluster.run(61 * SECOND)
    assert "replica-quarantined" in cluster.findings(1)


def test_a_single_node_that_differs_is_quarantined(cluster):
    cluster.instance(2).texts[0] = "changed from outside"
    cluster.compare()
    assert [bool(server.node.status().quarantine) for server in cluster.up] == [False, True, False]


@dataclass
class Note:
    text: str
    words: list[str]


class Notes(Replicated):
    notes: list[Note] = []


def test_a_snapshot_leaves_no_objects_behind():
    """`vars` gave each record a dict. The garbage collection that followed caused elections."""
    machine = ClassMachine(host_of(Notes))
    machine.instance.notes += [Note("", []) for _ in range(1_000)]
    before = len(gc.get_objects())
    machine.digest()
    assert len(gc.get_objects()) < before + 500
