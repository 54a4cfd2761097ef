"""A follower with a long backlog saves its progress, and gets a snapshot if that is quicker."""

from itertools import count

import pytest
from msgspec.structs import replace
from tests.raft.cluster import Server, durable_state

from quorate.node.settings import NodeSettings
from quorate.raft.messages import AppendEntries, AppendEntriesAnswer, InstallSnapshot
from quorate.raft.settings import Settings
from quorate.replica.catch_up import ProgressSaver, SnapshotOffers
from quorate.replica.history import ApplyHistory
from quorate.replica.settings import ReplicaLimits, SnapshotSettings
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.settings import HEALTHY
from quorate.storage.errors import DiskFullError
from quorate.storage.snapshots import RECEIVED, Snapshots
from quorate.verification.swarm.unequal_speeds import STEP_NS, BusyCluster

pytestmark = pytest.mark.long


def cluster_with_backlog(*, slowdown=6, snapshot_us=0):
    """Returns a busy cluster, and a follower that returns after 3 s and is slower than the load.

    Args:
        snapshot_us: how long the leader's last snapshot took.
    """
    node = NodeSettings(
        raft=Settings(max_chunk_bytes=100), replica=ReplicaLimits(max_lag_us=SECOND_US)
    )
    cluster = BusyCluster(settings=replace(HEALTHY, node=node))
    cluster.start()
    if snapshot_us:
        cluster.leader.disk.stall(snapshot_us)
        cluster.leader.feed(lambda node: node.replica.request_snapshot())
        cluster.run(snapshot_us + SECOND_US)
    cluster.pause_us = 80_000
    cluster.add_writer(cluster.leader)
    follower = cluster.followers[0]
    follower.kill(power=False)
    cluster.work(3 * SECOND_US)
    follower.set_speed(step_ns=slowdown * STEP_NS)
    follower.start()
    return cluster, follower


def backlog_of(follower):
    return follower.raft.commit_index - follower.node.state.last_applied


def offers_in(cluster, seconds):
    """Yields the index of the snapshot that the leader is sending, whenever it is."""
    for _ in range(200 * seconds):
        cluster.work(SECOND_US // 200)
        yield from (each.index for each in cluster.leader.raft.sending.values())


def test_progress_survives_a_restart():
    cluster, follower = cluster_with_backlog(snapshot_us=4 * SECOND_US)
    assert not set(offers_in(cluster, 4)), "the backlog takes less time than a snapshot"
    assert backlog_of(follower) > 20
    applied = follower.node.state.last_applied
    follower.kill(power=True)
    follower.start()
    assert follower.raft.snapshot.index > applied // 2


@pytest.mark.parametrize(("restore_s", "replay_s"), [(1, 20), (50, 200)])
def test_first_save_waits_longer_for_a_large_state(restore_s, replay_s):
    """A restarted node spent 100 s on a snapshot that saved the first 20 s of its replay."""
    taker = SnapshotTaker(SnapshotSettings())
    saver = ProgressSaver(taker, period_us=20 * SECOND_US)
    for second in count():
        is_restoring = second < restore_s
        saver.update(second * SECOND_US, is_restoring=is_restoring, is_replaying=not is_restoring)
        if taker.is_due(0, second * SECOND_US):
            break
    assert second == restore_s + replay_s


def test_snapshot_that_a_recovery_has_postponed_is_quick():
    """A node was killed a minute after each recovery, which was too soon for a large snapshot.

    So each restart had more to replay than the one before.
    """

    def write_until_due():
        while follower.node.replica.taker.snapshot_under_way is None:
            cluster.call(cluster.leader, "SET", "key", bytes(1_000))

    def finish_snapshot():
        taker = follower.node.replica.taker
        completed = taker.completed
        cluster.run_until(lambda: taker.completed > completed, "the snapshot is durable")
        return taker.last_duration_us

    snapshots = SnapshotSettings(max_raft_state=10_000, part_bytes=64_000, pause_us=100_000)
    cluster = BusyCluster(settings=replace(HEALTHY, node=NodeSettings(snapshots=snapshots)))
    cluster.start()
    follower = cluster.followers[0]
    for server in cluster.in_use:
        server.set_speed(step_ns=0)
    for number in range(16):
        cluster.call(cluster.leader, "SETRANGE", f"large:{number}", 66_000, "x")
    write_until_due()
    usual_us = finish_snapshot()
    write_until_due()
    follower.kill(power=False)
    follower.set_speed(step_ns=STEP_NS)
    follower.start()
    assert finish_snapshot() < usual_us / 4
    follower.set_speed(step_ns=0)
    write_until_due()
    assert finish_snapshot() > usual_us / 2, "later snapshots leave more time to clients again"


def test_snapshot_replaces_the_backlog():
    """Plain writes count few steps, so they were replayed however long that took."""
    cluster, follower = cluster_with_backlog()
    (index,) = set(offers_in(cluster, 2))
    assert follower.raft.snapshot.index == index
    assert backlog_of(follower) < 5


def test_follower_that_stays_too_slow_gets_one_snapshot():
    cluster, follower = cluster_with_backlog(slowdown=15)
    assert len(set(offers_in(cluster, 12))) == 1
    assert backlog_of(follower) > 40


def test_slowness_is_no_reason_for_a_snapshot():
    """The follower would need much longer than the leader for the snapshot too."""
    cluster, _ = cluster_with_backlog(slowdown=15, snapshot_us=4 * SECOND_US)
    assert not set(offers_in(cluster, 6))


REPORTS = {  # a follower's applied and stored indexes, every half second
    "slow replay": [(5 * tick, 1_000) for tick in range(1, 20)],
    "quick replay after a restore": [(1, 1), *[(100, 1_000)] * 60]
    + [(100 + 75 * tick, 1_000) for tick in range(1, 12)],
    "slow link": [(1 + tick // 10 * 50, 51 + tick // 10 * 50) for tick in range(150)],
}


@pytest.mark.parametrize("case", REPORTS)
def test_only_the_replay_is_timed(case):
    """The leader took 100 s for 1,000 entries, and needs 2 s for a snapshot."""
    leader = Server(durable=durable_state(log=(1,) * 1_000), now=100 * SECOND_US)
    history = ApplyHistory()
    for index in range(1, 1_001):
        history.count(steps=0, size=0)
        history.mark(index, index * SECOND_US // 10)
    leader.win_election()
    taker = SnapshotTaker(SnapshotSettings())
    offers = SnapshotOffers(leader.raft, history, taker, max_lag_us=10 * SECOND_US)
    for applied, stored in REPORTS[case]:
        leader.elapse(SECOND_US // 2)
        request = leader.take(AppendEntries, to=2)[-1]
        leader.receive(
            2, AppendEntriesAnswer(request.id, request.term, True, stored, 0, 0, applied)
        )
        offers.update(
            leader.now, last_applied=1_000, snapshot_us=2 * SECOND_US, is_majority_current=True
        )
    assert taker.is_due(0, leader.now) is (case == "slow replay")


def test_follower_that_is_needed_keeps_its_state():
    cluster, _ = cluster_with_backlog()
    cluster.work(SECOND_US // 2)
    cluster.followers[1].kill(power=False)
    assert not set(offers_in(cluster, 3))


def test_offer_ends_when_the_follower_is_nearly_there():
    """Restoring the snapshot would take longer than the few entries that are left."""
    cluster, follower = cluster_with_backlog()
    cluster.work(SECOND_US // 2)
    cluster.network.slow_down(cluster.links_of(follower), 100_000)
    index = next(offers_in(cluster, 5))
    follower.set_speed(step_ns=STEP_NS // 8)
    cluster.run_until(lambda: follower.node.state.last_applied >= index - 4, "it is nearly there")
    follower.set_speed(step_ns=1_000 * STEP_NS)
    cluster.work(3 * SECOND_US)
    assert follower.node.state.last_applied < index
    assert RECEIVED in follower.disk.files.names()

    follower.set_speed(step_ns=0)
    cluster.work(SECOND_US)
    follower.feed(lambda node: node.replica.request_snapshot())
    cluster.work(SECOND_US // 2)
    assert RECEIVED not in follower.disk.files.names()


@pytest.mark.interpreted
def test_offer_ends_at_a_full_disk(monkeypatch):
    def receive(*arguments):
        attempts.append(arguments)
        raise DiskFullError(RECEIVED, "write to")

    attempts = []
    monkeypatch.setattr(Snapshots, "receive", receive)
    cluster, _ = cluster_with_backlog()
    cluster.work(3 * SECOND_US)
    assert len(attempts) == 1


def test_power_failure_at_each_step_loses_no_entry():
    """1. The transfer starts. 2. The other follower fails, so only this one acknowledges a write.
    3. It loses power at one of its next disk operations. 4. The leader fails for good.
    """
    for operations in count():
        cluster, follower = cluster_with_backlog()
        leader, other = cluster.leader, cluster.followers[1]
        index = next(offers_in(cluster, 3))
        cluster.stop_writers()
        other.kill(power=True)
        leader.set_speed(step_ns=0)
        length = cluster.call(leader, "APPEND", "writes", "y")
        assert follower.raft.snapshot.index < index < follower.raft.durable_index
        follower.disk.files.stop_after(operations)
        cluster.run(SECOND_US // 2)
        if follower.is_up:
            break
        leader.kill(power=True)
        for server in (follower, other):
            server.set_speed(step_ns=0)
            server.start()
        assert cluster.call(cluster.wait_for_leader(), "STRLEN", "writes") >= length
        cluster.wait_for_agreement()
    assert operations > 3
    assert follower.raft.snapshot.index == index
    cluster.wait_for_agreement()


def test_leader_with_a_full_disk_sends_a_snapshot_that_entries_had_overtaken():
    """Raft ignored two such snapshots, which replaced the file of the one that it wanted to send.

    There was no room for a new snapshot, so the follower that the majority needed never caught up.
    """
    node = replace(HEALTHY.node, snapshots=SnapshotSettings(max_raft_state=100_000))
    cluster = SimulatedCluster(settings=replace(HEALTHY, node=node))
    cluster.start()
    leader, (other, absent) = cluster.wait_for_leader(), cluster.followers

    def write_and_take_snapshots(*servers):
        cluster.call(leader, "APPEND", "k", "x" * 20_000)
        for server in servers:
            server.feed(lambda node: node.replica.request_snapshot())
        cluster.run(SECOND_US // 20)

    absent.kill(power=False)
    cluster.call(leader, "SETRANGE", "large", 1_000_000, "x")
    for _ in range(8):
        write_and_take_snapshots(leader, other)
    state = other.node.state
    for _ in range(2):  # the node applies the entries while it writes the snapshot
        other.node.replica.tasks.are_held = True
        write_and_take_snapshots(leader)
        newer, size = leader.raft.snapshot, leader.raft.snapshot_size
        data = leader.driver.store.snapshots.read(newer.index, 0, size)
        other.disk.stall(SECOND_US // 4)
        other.received(leader.id, InstallSnapshot(0, newer.term, newer, size, 0, data))
        other.node.replica.tasks.are_held = False
        cluster.run(SECOND_US // 2)
    assert other.node.state is state, "it has restored neither snapshot"

    other.disk.files.limit_capacity(other.disk.used + 600_000)
    leader.kill(power=True)
    absent.start()
    assert cluster.call(cluster.wait_for_leader(), "INCR", "n") == 1
    assert absent.raft.snapshot == other.raft.snapshot == newer
