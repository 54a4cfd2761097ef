"""9. etcd-io/etcd#10225 (Dgraph: dgraph-io/dgraph, pull request 2707) and logcabin/logcabin#174.

A follower was killed while it received a snapshot. The leader waited forever for an answer, and
sent nothing else (Dgraph, on etcd's Raft). Or it continued with the next piece, though the follower
had lost the earlier ones; the follower died of that, again and again (LogCabin). And some nodes
could not start with the unfinished snapshot on their disk (etcd-io/etcd#7628,
RedisLabs/redisraft#654).

Here the leader repeats a piece that is not answered, and the follower reports where to continue. A
snapshot counts only when all of it is on the disk, and it replaces the state only when all of it
was read. So a node may die at any piece, by a kill or a power failure, and while it reads: soon
afterwards it has the same state as the others.
"""

from itertools import product

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, settings, started, value_at

from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings

pytestmark = pytest.mark.long

PIECES = 4
LARGE = 60_000
"""The length of each of `PIECES` values: a snapshot has as many sections and pieces."""
CATCH_UP_TIME = SECOND
SETTINGS = settings(
    raft=Settings(max_chunk_bytes=60_000), snapshots=SnapshotSettings(max_raft_state=50_000)
)


class Load:
    """A cluster of three, with one follower that repeatedly needs a snapshot."""

    def __init__(self):
        self.cluster = started(settings=SETTINGS)
        self.follower = self.cluster.followers[0]
        self._round = 0
        self._pieces_before = 0

    def leave_behind(self):
        """Cuts the follower off until it needs a snapshot."""
        cluster, follower = self.cluster, self.follower
        cluster.network.cut(cluster.links_of(follower))
        self._round += 1
        for number in range(PIECES):
            value = f"{self._round}.{number}.".ljust(LARGE, "x")
            assert cluster.call(cluster.leader, "SET", f"large-{number}", value) == b"OK"
        leader, last_index = cluster.leader.node.raft, follower.node.raft.last_index
        cluster.run_until(lambda: leader.log_start.index > last_index, "it needs a snapshot")
        self._pieces_before = follower.happened["pieces of snapshots received"]
        cluster.network.heal()

    def wait_for_piece(self, number):
        """Runs until the follower has just received a piece of the snapshot that it needs."""
        goal = self._pieces_before + number
        end = self.cluster.now + CATCH_UP_TIME
        while self.follower.happened["pieces of snapshots received"] < goal:
            assert self.cluster.now < end, f"piece {number} does not arrive"
            self.cluster.run(20)

    @property
    def is_reading(self):
        """Whether the follower has read a part of the snapshot."""
        progress = self.follower.node.status().snapshot_restoring
        return progress is not None and progress.offset > 0

    def restart(self, *, power):
        self.follower.kill(power=power)
        self.follower.start()

    def check(self):
        """Checks that the follower has all data soon."""
        self.cluster.wait_for_agreement(within_us=CATCH_UP_TIME)
        for number in range(PIECES):
            value = value_at(self.follower, b"large-%d" % number)
            assert value.startswith(b"%d.%d." % (self._round, number))
            assert len(value) == LARGE


def test_node_dies_receiving_a_snapshot():
    load = Load()
    for piece, power in product(range(1, PIECES + 1), (False, True)):
        load.leave_behind()
        load.wait_for_piece(piece)
        load.restart(power=power)
        load.check()


def test_node_dies_reading_a_snapshot():
    load = Load()
    hits = 0
    for moment, power in product(range(0, 2 * MS, 200), (False, True)):
        load.leave_behind()
        load.wait_for_piece(PIECES)
        for _ in range(2):  # while it reads what it has received, and in its next start
            load.cluster.run(moment)
            hits += load.is_reading
            load.restart(power=power)
        load.check()
    assert hits >= 3, "it has to die while it reads"
