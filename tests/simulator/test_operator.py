"""Simulated clusters whose members change: hellos, the operator, and which disks may be lost."""

import random

import pytest
from tests.simulated_clusters.cluster import SECOND

from quorate.raft.configuration import Configuration, Member, NodeId
from quorate.simulator.checks.invariants import CommittedConfigurations
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.faults.operator import Operator
from quorate.simulator.violations import InvariantError


class OperatedCluster(SimulatedCluster):
    """Three servers that exchange hellos, and an operator that is not started."""

    def __init__(self):
        super().__init__(handshakes=True)
        self.start()
        self.operator = Operator(
            self,
            dial=self.dial,
            rng=random.Random(1),
            extra_pause_us=0,
            notify=lambda _event, _nodes, _until: None,
        )
        self.committed = self.invariants.configurations
        self.run(SECOND)

    def lose_disk(self):
        lost = self.followers[0]
        lost.lose_disk()
        lost.start()
        return lost

    def run_stopped_operator(self):
        """Lets the operator remove members that have lost their data, and nothing else."""
        self.operator.start()
        self.operator.stop()
        self.run_until(lambda: self.operator.is_idle, "the operator is done", within_us=10 * SECOND)


def test_members_learn_data_ids():
    cluster = OperatedCluster()
    known = [member.data_id for member in cluster.committed.latest.voters]
    assert known == [server.disk.data_id for server in cluster.servers.values()]


@pytest.mark.long
def test_server_without_its_data_is_refused():
    cluster = OperatedCluster()
    lost = cluster.lose_disk()
    cluster.run(3 * SECOND)
    assert (lost.node.raft.current_term, lost.node.raft.last_index) == (0, 0)
    others = [server for server in cluster.up if server is not lost]
    assert all(server.happened["servers refused"] for server in others)
    assert len(cluster.leaders) == 1


@pytest.mark.long
def test_stopped_operator_removes_lost_members():
    cluster = OperatedCluster()
    lost = cluster.lose_disk()
    cluster.run_stopped_operator()
    assert lost.id not in cluster.committed.latest.voter_ids
    counts = cluster.operator.counts
    assert {name: counts[name] for name in counts if not name.startswith("late")} == {"remove": 1}


@pytest.mark.long
def test_only_one_of_three_disks_may_be_lost():
    cluster = OperatedCluster()
    assert all(cluster.operator.can_spare(server) for server in cluster.up)
    lost = cluster.lose_disk()
    others = [server for server in cluster.up if server is not lost]
    assert not any(cluster.operator.can_spare(server) for server in others)
    cluster.run_stopped_operator()
    assert not any(cluster.operator.can_spare(server) for server in others), "of two, both count"
    assert cluster.operator.can_spare(lost)


def test_configurations_change_by_one_voter():
    three, two, one = (
        Configuration(tuple(Member(NodeId(n), data_id=f"data-{n}") for n in ids))
        for ids in ((1, 2, 3), (1, 2), (1,))
    )
    committed = CommittedConfigurations(three)
    committed.add(5, two)
    assert (committed.at(4), committed.at(5)) == (three, two)
    with pytest.raises(InvariantError, match="more than one voter"):
        CommittedConfigurations(three).add(6, one)
    with pytest.raises(InvariantError, match="without its being removed"):
        committed.add(6, two.with_member(Member(NodeId(2), data_id="new")))
