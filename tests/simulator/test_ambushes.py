"""Ambushes inject their faults when their triggers occur."""

import random

import pytest
from tests.simulated_clusters.cluster import SECOND
from tests.simulated_clusters.snapshot_cluster import VICTIM, SnapshotCluster

from quorate.simulator.faults.ambushes import LeaderAmbush, SnapshotAmbush

pytestmark = pytest.mark.long


def run_with(ambush, cluster, duration_us):
    def after_event():
        if cluster.invariants.check():
            ambush.check()

    cluster.scheduler.run_until(cluster.now + duration_us, after_event)


def busy_cluster(seed):
    cluster = SnapshotCluster(seed=seed)
    cluster.add_clients(cluster.servers[VICTIM])
    return cluster


def test_leader_ambush_hits_new_leaders():
    cluster = busy_cluster(seed=1)
    terms = []

    def restart_later(server):
        server.kill(power=False)
        cluster.scheduler.after(SECOND, server.start)

    def inject(server):
        assert server.node.raft.is_leader
        terms.append(server.node.raft.current_term)
        restart_later(server)

    servers = list(cluster.servers.values())
    ambush = LeaderAmbush(servers, hits=3, inject=inject, rng=random.Random(2))
    restart_later(cluster.leader)
    run_with(ambush, cluster, 20 * SECOND)
    assert ambush.is_over
    assert len(terms) == 3
    assert sorted(set(terms)) == terms


def test_snapshot_ambush_hits_at_many_points():
    parts_written = set()
    for seed in range(6):
        cluster = busy_cluster(seed)
        hits = []

        def inject(server, hits=hits):
            hits.append(server.happened["parts of snapshots written"])

        ambush = SnapshotAmbush(
            cluster.scheduler,
            list(cluster.servers.values()),
            hits=20,
            inject=inject,
            rng=random.Random(seed),
        )
        run_with(ambush, cluster, 2 * SECOND)
        assert hits
        parts_written.update(hits)
    assert len(parts_written) > 10
