"""A leader under steady writes sends a snapshot to a follower on a slow link.

The story: the leader's log reached its limit several times while it sent a snapshot. Each time it
took another snapshot and dropped the log before that. When the follower had received the first
snapshot, the entries after it were gone, so it was sent the next one, and so on without an end.

Here the leader keeps its log for a while for followers that receive a snapshot.
"""

import msgspec
import pytest
from tests.simulated_clusters.cluster import MS, SECOND
from tests.simulated_clusters.snapshot_cluster import VICTIM, SnapshotCluster, has_applied

from quorate.node.settings import NodeSettings
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.simulator.cluster import address_of
from quorate.simulator.settings import ServerSettings

pytestmark = pytest.mark.long

LIMIT = 30_000
FACTOR = 8
WRITTEN_MEANWHILE = LIMIT
"""The log grows by less than this while a snapshot is taken."""
SNAPSHOTS = SnapshotSettings(
    max_raft_state=LIMIT, pause_us=0, sending_factor=FACTOR, sending_unit_bytes=0
)
SETTINGS = ServerSettings(
    node=NodeSettings(
        raft=Settings(max_chunk_bytes=10_000, append_timeout_us=100_000), snapshots=SNAPSHOTS
    ),
    sync_us=200,
    slow_sync=0.0,
    segment_size=65_536,
)


class Load(SnapshotCluster):
    """Three servers with a state of about 400 KB, and 250 KB of writes a second.

    Attributes:
        largest: the largest Raft state on the leader's disk since this was set to 0.
    """

    def __init__(self, settings=SETTINGS):
        super().__init__(seed=3, settings=settings)
        self.victim = self.servers[VICTIM]
        self.largest = 0
        self._last_index = 0
        while self.leader is self.victim:
            self.victim.kill(power=False)
            self.wait_for_leader()
        self.add_large_values(
            [address_of(self.leader.id)], max_bytes=4_000, keys=200, pause_us=10 * MS
        )
        self.run(4 * SECOND)

    def leave_behind(self):
        self.network.cut(self.links_of(self.victim))
        self.try_until(lambda: self.is_left_behind(self.victim))

    def reconnect(self, *, delay_us):
        self.network.slow_down(self.links_of(self.victim), delay_us)
        self.network.restore(self.links_of(self.victim))
        self.largest = 0
        self._last_index = self.last_index

    def watch(self, duration_us, until=lambda: False):
        """Runs for a while, or until a condition holds; returns whether it does."""
        end = self.now + duration_us
        while self.now < end and not until():
            self.scheduler.run_until(self.now + 20 * MS, self._after_event)
        return until()

    def _after_event(self):
        self.invariants.check()
        self.largest = max(self.largest, self.leader.driver.store.raft_state_bytes)

    def has_caught_up(self):
        """Whether the victim gets entries instead of snapshots, and lacks only the latest."""
        raft = self.leader.node.raft
        index = max(self._last_index, raft.commit_index - 20)
        return not raft.sending and has_applied(self.victim, index)

    def has_short_log(self):
        return self.leader.driver.store.raft_state_bytes <= LIMIT


def test_follower_catches_up_under_load():
    """Snapshots are due five times as fast as one is sent."""
    load = Load()
    load.leave_behind()
    load.reconnect(delay_us=5 * MS)
    assert load.watch(2 * SECOND, load.has_caught_up)
    received = load.victim.happened["snapshots received"]
    assert load.watch(SECOND // 2, load.has_short_log), "the log was kept for the follower only"
    load.largest = 0
    load.watch(3 * SECOND)
    assert load.has_caught_up(), "it has fallen behind again"
    assert load.victim.happened["snapshots received"] == received <= 2
    assert load.largest <= LIMIT + WRITTEN_MEANWHILE
    load.check()


def test_log_is_limited_while_sending():
    load = Load()
    load.leave_behind()
    load.reconnect(delay_us=5 * MS)
    load.watch(2 * SECOND)
    assert 3 * LIMIT < load.largest <= FACTOR * LIMIT + WRITTEN_MEANWHILE


def test_impatient_leader_never_succeeds():
    snapshots = msgspec.structs.replace(SNAPSHOTS, sending_factor=1)
    node = msgspec.structs.replace(SETTINGS.node, snapshots=snapshots)
    load = Load(msgspec.structs.replace(SETTINGS, node=node))
    load.leave_behind()
    load.reconnect(delay_us=5 * MS)
    assert not load.watch(10 * SECOND, load.has_caught_up)
    assert load.largest <= LIMIT + WRITTEN_MEANWHILE
    load.check()


def test_log_does_not_wait_for_too_slow_follower():
    load = Load()
    load.leave_behind()
    taken = load.leader.happened["snapshots taken"]
    load.reconnect(delay_us=30 * MS)
    assert not load.watch(5 * SECOND, load.has_caught_up)
    assert FACTOR * LIMIT < load.largest <= FACTOR * LIMIT + WRITTEN_MEANWHILE
    assert load.leader.happened["snapshots taken"] >= taken + 3
    load.check()


def test_slow_follower_catches_up_although_the_limit_is_low():
    snapshots = SnapshotSettings(max_raft_state=LIMIT, pause_us=0)
    node = msgspec.structs.replace(SETTINGS.node, snapshots=snapshots)
    load = Load(msgspec.structs.replace(SETTINGS, node=node))
    load.leave_behind()
    load.reconnect(delay_us=30 * MS)
    assert load.watch(5 * SECOND, load.has_caught_up)
    assert load.watch(SECOND, load.has_short_log)
    load.check()


def test_log_does_not_wait_for_unreachable_follower():
    load = Load()
    load.leave_behind()
    load.reconnect(delay_us=5 * MS)
    load.watch(200 * MS)
    load.network.cut(load.links_of(load.victim))
    load.watch(SETTINGS.node.raft.election_timeout_us)
    load.watch(50 * MS)  # the snapshot that is due then has to be taken first
    taken = load.leader.happened["snapshots taken"]
    load.largest = 0
    load.watch(SECOND)
    assert load.largest <= LIMIT + WRITTEN_MEANWHILE
    assert load.leader.happened["snapshots taken"] >= taken + 5
    load.network.heal()
    load.check()
