"""A replica restores a snapshot section by section, and frees the old state step by step."""

import random
import weakref

from tests.support.configurations import configuration_of

from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.raft.messages import InstallSnapshot
from quorate.raft.ready import DurableState
from quorate.raft.settings import Settings
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.replica.state_machine import SECTION_BYTES

MEMBERS = configuration_of([1, 2, 3])


class Item:
    """An object to which weak references are possible."""


class Items:
    """A state machine that holds items, and frees them one by one."""

    def __init__(self, count=0):
        self.items = [Item() for _ in range(count)]

    def apply(self, command):
        return command

    def query(self, _):
        return len(self.items)

    def snapshot(self):
        return iter([(b"%d" % len(self.items)).ljust(SECTION_BYTES)] * 3)

    def restore(self, section):
        self.items = [Item() for _ in range(int(section))]

    def dismantle(self):
        while self.items:
            self.items.pop()
            yield

    def digest(self):
        return b"%d" % len(self.items)


def snapshot_of(count):
    """Returns the snapshot of a state with this many items and no applied entries."""
    return list(ReplicatedState(Items(count), SessionTable(SessionLimits())).snapshot())


class Follower:
    """A replica whose leader, node 2, sends it snapshots."""

    def __init__(self):
        self.machines = []
        start = DurableState(0, None, SnapshotMetadata(0, 0, 0, MEMBERS))
        self.raft = Raft(NodeId(1), durable=start, settings=Settings(), rng=random.Random(0), now=0)
        self.replica = Replica(self.raft, self._new_state)

    def _new_state(self):
        self.machines.append(Items(5))
        return ReplicatedState(self.machines[-1], SessionTable(SessionLimits()))

    def install(self, index):
        """Stores a snapshot from the leader on the disk."""
        metadata = SnapshotMetadata(index, 1, 0, MEMBERS)
        request = InstallSnapshot(index, 1, metadata, 4, 0, b"data")
        self.replica.receive(NodeId(2), request, 0)
        (received,) = self.raft.take_ready(0).received
        self.raft.chunk_written(received, 4, 0)
        self.replica.take_reports(0)
        assert self.replica.take_restore() == metadata
        assert self.replica.take_restore() is None


def test_old_state_serves_during_restore():
    follower = Follower()
    follower.install(9)
    state = follower.replica.state
    for section in snapshot_of(7):
        assert follower.replica.is_restoring
        assert follower.replica.state is state
        assert follower.replica.take_snapshot_part(0) is None
        follower.replica.restore(section, 0)
    assert not follower.replica.is_restoring
    assert follower.replica.state.query(None) == 7


def test_old_state_is_freed_in_steps():
    follower = Follower()
    follower.install(9)
    old = follower.machines[0]
    items = [weakref.ref(item) for item in old.items]
    for section in snapshot_of(7):
        follower.replica.restore(section, 0)
    for left in (4, 3, 2, 1, 0, 0):
        assert follower.replica.snapshot_deadline() == 0, "it goes on without delay"
        follower.replica.take_snapshot_part(0)
        assert sum(item() is not None for item in items) == left
    assert follower.replica.snapshot_deadline() is None
    assert follower.replica.state.query(None) == 7


def test_newer_snapshot_during_restore():
    follower = Follower()
    follower.install(9)
    for section in snapshot_of(7)[:-1]:
        follower.replica.restore(section, 0)
    follower.install(12)
    for section in snapshot_of(8):
        follower.replica.restore(section, 0)
    assert follower.replica.state.query(None) == 8
    while follower.replica.snapshot_deadline() is not None:
        follower.replica.take_snapshot_part(0)
    assert [len(machine.items) for machine in follower.machines] == [0, 0, 8]
