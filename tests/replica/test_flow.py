"""A leader waits for a slow majority, and for nobody else."""

import pytest
from tests.node.slow_entries import SlowCluster

from quorate.replica import flow
from quorate.replica.flow import MAX_PAUSE_US
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.violations import InvariantError
from quorate.verification.swarm.unequal_speeds import (
    MAX_LAG_US,
    STEP_NS,
    BusyCluster,
    simulate_unequal_speeds,
)

pytestmark = pytest.mark.long


def busy_cluster(*slowdowns):
    cluster = BusyCluster()
    cluster.start()
    cluster.work(SECOND_US // 2)
    slow_down(cluster, *slowdowns)
    cluster.add_writer(cluster.leader)
    return cluster


def slow_down(cluster, *slowdowns):
    for server, slowdown in zip(cluster.followers, slowdowns, strict=True):
        server.set_speed(step_ns=slowdown * STEP_NS)


def writes_in(cluster, seconds):
    """Returns the latency of each write in the next seconds. All must succeed."""
    cluster.answered.clear()
    cluster.work(seconds * SECOND_US)
    assert all(isinstance(each.reply, int) for each in cluster.answered)
    return [each.ended - each.begun for each in cluster.answered]


def is_limiting(cluster):
    return cluster.leader.node.replica.flow.is_limiting


def test_slow_majority_sets_the_pace_until_it_recovers():
    cluster = busy_cluster(1, 1)
    usual = len(writes_in(cluster, 2))
    slow_down(cluster, 3, 3)
    cluster.work(4 * SECOND_US)
    assert cluster.work(2 * SECOND_US) < MAX_LAG_US
    latencies = writes_in(cluster, 2)
    assert len(latencies) > usual // 4
    assert max(latencies) < SECOND_US // 2
    slow_down(cluster, 1, 1)
    cluster.work(4 * SECOND_US)
    assert not is_limiting(cluster)


def test_forwarded_writes_wait_too():
    cluster = busy_cluster(4, 4)
    cluster.stop_writers()
    cluster.add_writer(cluster.followers[0])
    assert writes_in(cluster, 6)
    assert cluster.work(2 * SECOND_US) < MAX_LAG_US
    assert is_limiting(cluster)


def test_quick_follower_does_not_outrun_a_slow_leader():
    cluster = busy_cluster(1, 3)
    cluster.stop_writers()
    cluster.leader.set_speed(step_ns=3 * STEP_NS)
    cluster.add_writer(cluster.followers[0])
    assert cluster.work(3 * SECOND_US) < SECOND_US // 2
    assert writes_in(cluster, 1)
    assert cluster.call(cluster.leader, "EXISTS", "writes", within_us=SECOND_US // 2) == 1


def test_slow_minority_matters_only_once_it_is_needed():
    cluster = busy_cluster(1, 10)
    fast, slow = cluster.followers
    assert max(writes_in(cluster, 6)) < SECOND_US // 20
    leader = cluster.leader
    lag_us = leader.node.replica.flow.lag_us(leader.raft.followers[slow.id], leader.clock.now)
    assert lag_us == pytest.approx(5.4 * SECOND_US, rel=0.1)

    fast.kill(power=False)
    slow_down(cluster, 2)
    latencies = writes_in(cluster, 3)
    assert is_limiting(cluster)
    assert len(latencies) > 20, "writes continue while the backlog shrinks"
    assert max(latencies) < SECOND_US // 2


def test_one_long_command_is_not_lag():
    cluster = busy_cluster(1_000, 1_000)
    latencies = writes_in(cluster, 3)
    assert len(latencies) > 100
    assert max(latencies) < SECOND_US // 20


def test_majority_that_stands_still_is_not_waited_for():
    cluster = busy_cluster(3, 3)
    cluster.work(2 * SECOND_US)
    assert is_limiting(cluster)
    slow_down(cluster, 1_000, 1_000)
    assert len(writes_in(cluster, 4)) < 40, "they get half of the majority's earlier speed"
    assert max(writes_in(cluster, 2)) < MAX_PAUSE_US
    assert len(writes_in(cluster, 1)) > 40


def test_longest_pause_does_not_lift_the_limit():
    """The followers need longer than that pause for each entry."""
    cluster = busy_cluster(3, 3)
    cluster.work(2 * SECOND_US)
    slow_down(cluster, 100, 100)
    cluster.work(5 * SECOND_US)
    latencies = writes_in(cluster, 4)
    assert 3 <= len(latencies) <= 6
    assert max(latencies) == pytest.approx(MAX_PAUSE_US, rel=0.15)


def test_long_link_is_not_lag():
    cluster = busy_cluster(1, 1)
    cluster.network.slow_down(cluster.links_of(cluster.leader), 190_000)
    for _ in range(30):
        cluster.add_writer(cluster.leader)
        cluster.work(SECOND_US // 8)
        assert not is_limiting(cluster)


@pytest.mark.interpreted
def test_simulator_notices_missing_flow_control(monkeypatch):
    assert simulate_unequal_speeds(1)["unequal speeds: writes limited"]
    monkeypatch.setattr(flow, "TARGET_LAG_US", 60 * SECOND_US)
    with pytest.raises(InvariantError, match="ahead of the majority"):
        simulate_unequal_speeds(1)


def test_debt_lasts_until_the_majority_has_finished_a_long_entry():
    """An entry counted as applied once a follower began it, so the leader ran further ahead."""
    cluster = SlowCluster()
    cluster.stall(1, 5, 5)
    cluster.wait(3)
    assert all(each.node.replica.is_in_debt for each in cluster.up)
    assert cluster.ask(cluster.leader, "INCR", "quick") == 1
    cluster.wait(2)
    assert not any(each.node.replica.is_in_debt for each in cluster.up)
