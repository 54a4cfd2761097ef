"""Shorthands for tests that follow a script in a `SimulatedCluster`."""

import random

from quorate.kv.reads import read
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.raft.settings import Settings
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import ServerSettings

MS = 1_000
SECOND = 1_000_000
RAFT = Settings()
TIMEOUT = RAFT.election_timeout_us
LIMITS = NodeLimits()


def settings(
    *,
    raft=RAFT,
    sessions=SessionLimits(),  # noqa: B008 - it is frozen
    snapshots=SnapshotSettings(),  # noqa: B008 - it is frozen
    segment_size=65_536,
):
    """Returns production's settings, with those that a test changes, and a fast disk."""
    node = NodeSettings(raft=raft, sessions=sessions, snapshots=snapshots, limits=LIMITS)
    return ServerSettings(node=node, sync_us=200, slow_sync=0.0, segment_size=segment_size)


def started(size=3, *, seed=1, **options):
    """Returns a cluster that has a leader; the options are those of `SimulatedCluster`."""
    cluster = SimulatedCluster(size, rng=random.Random(seed), **options)
    cluster.start()
    return cluster


def term_of(server):
    return server.node.raft.current_term


def value_at(server, key):
    """Returns a value from a server's own table, which may be behind."""
    return server.node.state.query(read(b"GET", key))
