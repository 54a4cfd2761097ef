"""A run accepts a correct cluster, whatever state the faults have left it in."""

import pytest
from msgspec.structs import replace
from tests.simulated_clusters.cluster import MS, SECOND, settings, started

from quorate.cluster.levels import ClusterLevel
from quorate.raft.settings import Settings
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import RunOptions, draw_options
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm import world
from quorate.verification.swarm.workloads.queues.workload import QueueWorkload
from quorate.wire.announcement import LEVELS

ONE_ENTRY_AT_A_TIME = Settings(
    election_timeout_us=2 * SECOND,
    heartbeat_interval_us=500 * MS,
    append_timeout_us=SECOND,
    max_appends_in_flight=1,
    max_append_bytes=1,
    max_write_bytes=1,
)


class ScriptedWorld(world.World):
    """The second phase of a run, for a cluster whose first phase was a test's script."""

    def __init__(self, cluster):
        with pytest.MonkeyPatch.context() as patches:
            patches.setattr(world, "SimulatedCluster", lambda *_, **__: cluster)
            # With churn, the second phase disables no random minority.
            super().__init__(RunOptions(seed=0, seconds=0, churn=True))

    def _begin(self):
        """Starts no faults, and only the operator, who is stopped before changing anything."""
        self._operator.start()

    @property
    def applied_ms(self):
        """The Unix time by which the workloads decide whether a key has expired."""
        return self._unix_time.now.applied_ms


def cluster_without_its_level_entry(*, handshakes=True):
    """The first leader crashes when it has replicated its no-op, but not the level entry."""
    cluster = SimulatedCluster(settings=settings(raft=ONE_ENTRY_AT_A_TIME), handshakes=handshakes)
    for server in cluster.in_use:
        cluster.network.slow_down(cluster.links_of(server), 5 * MS)
        server.start()
    cluster.run_until(lambda: cluster.leaders, "there is a leader")
    cluster.run_until(lambda: cluster.followers[0].raft.last_index, "the no-op has arrived")
    cluster.network.cut(cluster.links_of(cluster.leader))
    cluster.leader.kill(power=False)
    cluster.call(cluster.wait_for_leader(), "SET", "k", "an unused cluster raises its own level")
    cluster.wait_for_agreement()
    assert cluster.leader.node.state.level == 1
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("handshakes", [True, False])
def test_level_is_raised_after_the_first_leader_has_lost_its_level_entry(handshakes):
    """The cluster rightly reported `level-not-raised`, and the run waited for that to end."""
    cluster = cluster_without_its_level_entry(handshakes=handshakes)
    ScriptedWorld(cluster).run()
    assert {server.node.state.level for server in cluster.up} == {LEVELS.offered}


@pytest.mark.long
def test_cluster_that_has_lost_its_level_entry_may_reject_newer_commands():
    """The workloads took `ERR` for a bug, because they expected it only in runs with an upgrade."""
    cluster, healthy = cluster_without_its_level_entry(), started()
    reply = cluster.call(cluster.leader, "LPUSH", "jobs", "job")
    assert QueueWorkload(cluster, cluster.dial, RunOptions(seed=0)).is_refusal(reply)
    with pytest.raises(HistoryError, match="ERR"):
        QueueWorkload(healthy, healthy.dial, RunOptions(seed=0)).is_refusal(reply)


@pytest.mark.long
@pytest.mark.interpreted
def test_backlog_is_worked_on_in_a_cluster_without_its_level_entry(monkeypatch):
    monkeypatch.setattr(ClusterLevel, "_automatic_level", lambda _: 1)
    monkeypatch.setattr(SimulatedCluster, "has_lost_first_level", True)
    options = draw_options(501, seconds=2, tempo=3, upgrade=False, foundings=0, coordination=True)
    assert options.has_backlog
    assert not options.churn
    run = world.World(options)
    run.run()
    assert {node.state.level for node in run.nodes.values()} == {LEVELS.offered}


@pytest.mark.long
def test_replies_to_a_long_last_batch_are_no_memory_leak():
    """They stay until the node's next write, and exceeded the memory limit for an idle node."""
    cluster = started()
    client = cluster.client(cluster.followers[0])
    cluster.followers[0].pause(50 * MS)  # so that all writes form one batch
    cluster.wait_for_replies([client.send("APPEND", "k", "v") for _ in range(300)])
    assert ScriptedWorld(cluster).run().happened["long last batches"] == 1


def test_run_without_an_upgrade_follows_the_unix_time():
    """The time stayed 0, so a listing that rightly lacked an expired key caused a false alarm."""
    cluster = started(1)
    cluster.call(cluster.leader, "SET", "k", "v")
    scripted = ScriptedWorld(cluster)
    scripted.run()
    assert scripted.applied_ms == cluster.leader.node.state.date_ms


@pytest.mark.long
def test_member_may_catch_up_for_longer_than_the_healing_timeout():
    """A member advanced steadily, one entry per fsync, and was reported as stuck after 30 s."""
    cluster = started(settings=replace(settings(raft=ONE_ENTRY_AT_A_TIME), sync_us=200 * MS))
    cluster.followers[0].kill(power=False)
    client = cluster.client(cluster.leader)
    for _ in range(350):
        cluster.wait_for_replies([client.send("SET", "k", "v")])
    healing_began = cluster.now
    ScriptedWorld(cluster).run()
    assert cluster.now - healing_began > 33 * SECOND
