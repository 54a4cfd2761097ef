"""Snapshots that come from a leader in pieces."""

import pytest
from tests.storage.stores import (
    entries,
    file_of,
    metadata,
    new_store,
    open_store,
    part,
    save,
    snapshot_names,
    whole,
)

from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import LogStart
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.snapshots import OWN, RECEIVED, snapshot_name


def test_snapshot_is_received_in_pieces(disk):
    leader = MemoryDisk()
    sender = new_store(leader)
    save(sender, LogWrite(1, 1, None, entries(1, 10)))
    stored = sender.snapshots.write(whole(9, b"x" * 3000, b"y"))
    assert stored is not None
    follower = new_store(disk)
    offset = 0
    while offset < stored.size:
        data = sender.snapshots.read(9, offset, 1000)
        assert data is not None
        moved = follower.snapshots.receive(stored.metadata, stored.size, offset, data)
        assert moved == offset + len(data)
        offset = moved
    assert follower.snapshots.newest == stored
    follower.close()
    follower = open_store(disk)
    state = follower.take_durable_state()
    assert (state.snapshot, state.entries, state.term) == (metadata(9), (), 1)
    assert list(follower.snapshots.sections()) == [b"x" * 3000, b"y"]
    follower.close()


def test_unexpected_piece_is_ignored(disk):
    store = new_store(disk)
    data = file_of(whole(8, b"state" * 100))
    size = len(data)

    def receive(offset: int, end: int) -> int:
        return store.snapshots.receive(metadata(8), size, offset, data[offset:end])

    assert receive(100, 200) == 0
    assert receive(0, 100) == 100
    assert receive(0, 100) == 100  # a duplicate
    assert receive(200, 300) == 100  # one was lost
    assert receive(50, 150) == 100
    assert receive(100, 100) == 100  # nothing in it
    assert receive(100, 300) == 300
    assert store.snapshots.receive(metadata(8), size, 300, data[300:] + b"more") == 300
    assert receive(300, size) == size
    assert receive(300, size) == size  # its answer was lost
    assert list(store.snapshots.sections()) == [b"state" * 100]
    store.close()


def test_first_piece_of_another_snapshot(disk):
    store = new_store(disk)
    old, new = file_of(whole(8, b"old" * 100)), file_of(whole(9, b"new" * 100))
    assert store.snapshots.receive(metadata(8), len(old), 0, old[:100]) == 100
    assert store.snapshots.receive(metadata(9), len(new), 100, new[100:]) == 0
    assert store.snapshots.receive(metadata(8), len(old), 100, old[100:200]) == 200
    assert store.snapshots.receive(metadata(9), len(new), 0, new[:100]) == 100
    assert store.snapshots.receive(metadata(8), len(old), 200, old[200:]) == 0
    assert store.snapshots.receive(metadata(9), len(new), 100, new[100:]) == len(new)
    assert list(store.snapshots.sections()) == [b"new" * 100]
    store.close()


def test_first_piece_restarts_a_transfer(disk):
    """The pieces so far may come from another leader. Raft filters out repeated pieces."""
    store = new_store(disk)
    one = file_of(whole(8, b"a" * 600, b"b" * 600))
    other = file_of(whole(8, b"b" * 600, b"a" * 600))
    size = len(one)
    assert store.snapshots.receive(metadata(8), size, 0, one[:200]) == 200
    assert store.snapshots.receive(metadata(8), size, 200, one[200:700]) == 700
    assert store.snapshots.receive(metadata(8), size, 0, other[:300]) == 300
    assert store.snapshots.receive(metadata(8), size, 300, other[300:]) == size
    assert list(store.snapshots.sections()) == [b"b" * 600, b"a" * 600]
    store.close()


@pytest.mark.parametrize("change", [0, 30, 200, -1])
def test_damaged_transfer_is_discarded(disk, change):
    store = new_store(disk)
    data = file_of(whole(8, b"state" * 100))
    damaged = bytearray(data)
    damaged[change] ^= 1
    assert store.snapshots.receive(metadata(8), len(data), 0, bytes(damaged)) == 0
    assert store.snapshots.newest is None
    assert RECEIVED not in disk.names()
    assert store.snapshots.receive(metadata(8), len(data), 0, data) == len(data)
    assert list(store.snapshots.sections()) == [b"state" * 100]
    store.close()


def test_mislabelled_transfer_is_discarded(disk):
    store = new_store(disk)
    data = file_of(whole(8, b"state"))
    for covered in (metadata(9), metadata(8, term=2), metadata(7)):
        assert store.snapshots.receive(covered, len(data), 0, data) == 0
    assert store.snapshots.newest is None
    store.close()


@pytest.mark.parametrize("cut", [0, 1, 40])
def test_truncated_transfer_is_discarded(cut):
    store = new_store(MemoryDisk())
    data = file_of(whole(8, b"state"))
    size = len(data) - cut
    assert store.snapshots.receive(metadata(8), size, 0, data[:size]) == (0 if cut else size)


def test_mixed_pieces_are_refused(disk):
    """1. A follower has the first half of a snapshot from one leader. 2. The next leader has a
    snapshot of the same index, with the same state in another order. 3. It sends the second half.

    Each section and their number are valid, but half of the keys would be missing.
    """
    store = new_store(disk)
    one = file_of(whole(8, b"a" * 600, b"b" * 600))
    other = file_of(whole(8, b"b" * 600, b"a" * 600))
    assert len(one) == len(other)
    middle = one.index(b"a" * 600) + 600
    assert store.snapshots.receive(metadata(8), len(one), 0, one[:middle]) == middle
    assert store.snapshots.receive(metadata(8), len(other), middle, other[middle:]) == 0
    assert store.snapshots.receive(metadata(8), len(other), 0, other) == len(other)
    assert list(store.snapshots.sections()) == [b"b" * 600, b"a" * 600]
    store.close()


def test_received_replaces_unfinished_own(disk):
    store = new_store(disk)
    store.snapshots.write(part(5, b"own", is_first=True))
    data = file_of(whole(8, b"received"))
    assert store.snapshots.receive(metadata(8), len(data), 0, data) == len(data)
    newest = store.snapshots.newest
    assert store.snapshots.write(part(5, b"own")) is None
    assert store.snapshots.write(part(5, b"own", is_last=True)) == newest
    assert list(store.snapshots.sections()) == [b"received"]
    assert snapshot_names(disk) == [snapshot_name(LogStart(8, 1))]
    assert OWN not in disk.names()
    store.close()


def test_own_replaces_unfinished_received(disk):
    store = new_store(disk)
    data = file_of(whole(8, b"received" * 20))
    assert store.snapshots.receive(metadata(8), len(data), 0, data[:100]) == 100
    own = store.snapshots.write(whole(9, b"own"))
    assert store.snapshots.receive(metadata(8), len(data), 100, data[100:]) == len(data)
    assert store.snapshots.newest == own
    store.close()


def test_own_and_received_side_by_side(disk):
    store = new_store(disk)
    store.snapshots.write(part(5, b"own", is_first=True))
    data = file_of(whole(8, b"received" * 20))
    assert store.snapshots.receive(metadata(8), len(data), 0, data[:100]) == 100
    store.snapshots.write(part(5, b"end", is_last=True))
    assert list(store.snapshots.sections()) == [b"own", b"end"]
    assert store.snapshots.receive(metadata(8), len(data), 100, data[100:]) == len(data)
    assert list(store.snapshots.sections()) == [b"received" * 20]
    store.close()
