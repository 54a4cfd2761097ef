"""Cuts the power of a server at every single operation of its disk, while it works with snapshots.

While clients write, the server takes snapshots of several parts and shortens its log. It is cut off
until the others have dropped entries that it lacks, and gets a snapshot from the leader in several
pieces. Then it is killed and starts again. This script runs once for each operation of the disk:
the power fails at the first one, at the second, and so on to the last. Each time, unsynced data is
lost, torn or kept at random, and the server starts again at once. At the end no acknowledged write
is missing on any server.
"""

from collections import Counter
from typing import NamedTuple

import pytest
from tests.simulated_clusters.cluster import MS
from tests.simulated_clusters.snapshot_cluster import VICTIM, SnapshotCluster, has_applied
from tests.support.soak import new_seeds

pytestmark = pytest.mark.long


class Result(NamedTuple):
    """Whether the power failed at all, and what happened on the victim."""

    has_stopped: bool
    happened: Counter


def run_script(operations, *, seed, in_start=False):
    """Runs the script once.

    Args:
        operations: how many operations of the victim's disk succeed; at the next one, its power
            fails.
        seed: decides what happens to unsynced data.
        in_start: whether they are counted from its restart, instead of from its first snapshot.
    """
    cluster = SnapshotCluster(seed=seed)
    victim = cluster.servers[VICTIM]
    cluster.add_clients(victim)
    cluster.try_until(lambda: cluster.is_large(victim), within_ms=30_000)
    assert cluster.is_large(victim)
    before = Counter(victim.happened)
    if not in_start:
        victim.disk.files.stop_after(operations)

    cluster.try_until(lambda: victim.happened["snapshots taken"] > before["snapshots taken"])
    cluster.network.cut(cluster.links_of(victim))
    cluster.try_until(lambda: cluster.is_left_behind(victim))
    cluster.network.restore(cluster.links_of(victim))
    last_index = cluster.last_index
    cluster.try_until(lambda: has_applied(victim, last_index))
    has_stopped = victim.happened["started"] > before["started"]

    victim.kill(power=False)
    if in_start:
        victim.disk.files.stop_after(operations)
        victim.start()
        has_stopped = not victim.is_up
    cluster.run(200 * MS)
    cluster.check()
    return Result(has_stopped, Counter(victim.happened) - before)


def run_deposed_leader(operations, *, seed):
    """Runs a script in which a snapshot replaces entries that only a former leader has.

    The leader is cut off with many entries of its own, and gets a snapshot that ends before the
    last of them: all of them have to go. Operations are counted from when it is connected again.
    """
    cluster = SnapshotCluster(seed=seed)
    victim = cluster.leader
    cluster.add_clients(victim)
    cluster.run(500 * MS)
    assert victim is cluster.leader
    cluster.add_busy_client(victim)
    cluster.network.cut(cluster.links_of(victim))
    cluster.try_until(lambda: cluster.is_left_behind(victim, has_own_entries=True))
    before = Counter(victim.happened)
    overwritten = victim.disk.record.overwritten
    for client in cluster.clients:
        client.stop()
    victim.disk.files.stop_after(operations)
    cluster.network.restore(cluster.links_of(victim))
    last_index = cluster.last_index
    cluster.try_until(lambda: has_applied(victim, last_index))
    has_stopped = victim.happened["started"] > before["started"]
    cluster.check()
    happened = Counter(victim.happened) - before
    happened["own entries replaced"] = victim.disk.record.overwritten - overwritten
    return Result(has_stopped, happened)


def fail_at_each_operation(script, *expected, **options):
    """Runs a script for each operation of the disk; returns how many there are.

    Args:
        script: one of the functions above.
        expected: events that must have happened when the power does not fail any more.
        options: of the script.
    """
    for operations in range(1_000):
        print(f"{script.__name__}({operations}, {options})")
        result = script(operations, **options)
        if not result.has_stopped:
            for event, count in expected:
                assert result.happened[event] >= count, event
            return operations
    raise AssertionError("the script never ends without a power failure")


SNAPSHOTS = (
    ("snapshots taken", 1),
    ("parts of snapshots written", 3),
    ("snapshots received", 1),
    ("pieces of snapshots received", 3),
    ("states restored", 2),
)
OWN_ENTRIES = (("snapshots received", 1), ("own entries replaced", 1))


def test_power_fails_at_each_operation():
    assert fail_at_each_operation(run_script, *SNAPSHOTS, seed=1) >= 30


def test_power_fails_in_a_start():
    assert fail_at_each_operation(run_script, *SNAPSHOTS, seed=1, in_start=True) >= 8


def test_power_fails_on_a_deposed_leader():
    assert fail_at_each_operation(run_deposed_leader, *OWN_ENTRIES, seed=1) >= 10


@pytest.mark.parametrize("seed", new_seeds(52))
def test_power_fails_on_many_seeds(seed):
    fail_at_each_operation(run_script, *SNAPSHOTS, seed=seed)
    fail_at_each_operation(run_script, *SNAPSHOTS, seed=seed, in_start=True)
    fail_at_each_operation(run_deposed_leader, *OWN_ENTRIES, seed=seed)


def test_restarted_server_has_not_applied_all():
    """A run must not end while its servers have applied equally little.

    In one run, the only server was killed shortly before the end. It had restored its snapshot and
    was not elected yet. "All servers have applied the same entries" was true, so its table was
    compared with the history, and an append that was still in its log was reported as lost.
    """
    cluster = SnapshotCluster(count=1)
    (server,) = cluster.servers.values()
    writer = cluster.add_busy_client(server)
    cluster.try_until(lambda: server.happened["snapshots taken"] >= 1)
    writer.stop()
    cluster.try_until(lambda: server.has_applied_all)
    server.kill(power=False)
    assert not server.has_applied_all
    server.start()
    assert server.node.state.last_applied < server.node.raft.last_index
    assert not server.has_applied_all
    cluster.try_until(lambda: server.has_applied_all)
    assert server.has_applied_all
