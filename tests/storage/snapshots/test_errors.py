"""Snapshots on full and failing disks."""

import random

import pytest
from tests.storage.stores import (
    SEGMENT_SIZE,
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

from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import Disk
from quorate.storage.errors import DiskFailedError, DiskFullError
from quorate.storage.snapshots import OWN, RECEIVED, SnapshotPart, Snapshots
from quorate.storage.store import Store


def receive_all(store: Store, covered: SnapshotMetadata, data: bytes) -> None:
    for at in range(0, len(data), 300):
        store.snapshots.receive(covered, len(data), at, data[at : at + 300])


def write_all(store: Store, *parts: SnapshotPart) -> None:
    for each in parts:
        store.snapshots.write(each)


def space_of(disk: Disk) -> int:
    return sum(disk.open(name).size for name in disk.names())


class FullAtDirectory(MemoryDisk):
    """A disk that is full when the directory is synced."""

    def __init__(self, disk: MemoryDisk) -> None:
        super().__init__()
        for name in disk.names():
            self.create(name).write_at(0, disk.open(name).read_all())

    def sync_directory(self) -> None:
        raise DiskFullError("the directory", "sync")


def test_full_disk_discards_a_snapshot():
    """At any operation, whether a write or a sync reports it."""
    for spare in range(0, 1200, 50):
        disk = MemoryDisk()
        store = new_store(disk)
        store.snapshots.write(whole(3, b"old"))
        disk.limit_capacity(space_of(disk) + spare)
        parts = part(5, b"a" * 500, is_first=True), part(5, b"b" * 700, is_last=True)
        with pytest.raises(DiskFullError):
            write_all(store, *parts)
        assert OWN not in disk.names()
        assert list(store.snapshots.sections()) == [b"old"]
        save(store, LogWrite(1, 1, None, entries(1, 5)))
        disk.limit_capacity(None)
        store.snapshots.write(whole(5, b"new"))
        assert list(store.snapshots.sections()) == [b"new"]


def test_start_with_a_disk_full_of_snapshots():
    """A start removes unfinished snapshots before it writes to the log.

    1. A leader's snapshot is complete, but the log does not begin after it yet, and its segment is
       full. 2. The next snapshot fills the disk, and the node stops. 3. The next start has to write
       the new beginning of the log, and needs a segment for it.
    """
    disk = MemoryDisk()
    store = new_store(disk)
    receive_all(store, metadata(9), file_of(whole(9, b"state")))
    filling = Entry(1, 1, 10, EntryKind.DATA, bytes(SEGMENT_SIZE - 110))
    save(store, LogWrite(1, 1, None, (filling,)))
    store.snapshots.write(part(20, bytes(SEGMENT_SIZE * 2), is_first=True))
    disk.kill()
    disk.limit_capacity(space_of(disk))
    store = open_store(disk)
    assert store.take_durable_state().snapshot == metadata(9)
    assert store.warnings == ()
    store.close()


def test_full_disk_reported_by_a_sync():
    disk = MemoryDisk()
    store = new_store(disk)
    disk.fail_next_sync(is_full=True)
    with pytest.raises(DiskFullError):
        store.snapshots.write(whole(3, b"state"))
    assert snapshot_names(disk) == []
    assert OWN not in disk.names()
    store.snapshots.write(whole(3, b"state"))
    assert store.snapshots.newest is not None


def test_full_disk_discards_a_transfer():
    data = file_of(whole(5, b"state" * 200))
    size = len(data)
    for spare in range(0, size, 50):
        disk = MemoryDisk()
        store = new_store(disk)
        disk.limit_capacity(space_of(disk) + spare)
        with pytest.raises(DiskFullError):
            receive_all(store, metadata(5), data)
        assert RECEIVED not in disk.names()
        assert store.snapshots.receive(metadata(5), size, 300, data[300:]) == 0
        disk.limit_capacity(None)
        assert store.snapshots.receive(metadata(5), size, 0, data) == size


def test_restart_after_a_failed_sync():
    for seed in range(20):
        disk = MemoryDisk()
        store = new_store(disk)
        store.snapshots.write(whole(3, b"old"))
        store.snapshots.write(part(5, b"new", is_first=True))
        disk.fail_next_sync()
        with pytest.raises(DiskFailedError):
            store.snapshots.write(part(5, b"end", is_last=True))
        disk.crash(random.Random(seed))
        assert list(open_store(disk).snapshots.sections()) == [b"old"]


def test_full_disk_at_the_directory_sync():
    """It is not known whether the name is durable, and a sync is not tried again."""
    disk = MemoryDisk()
    store = new_store(disk)
    store.snapshots.write(whole(3, b"old"))
    data = file_of(whole(5, b"new"))
    fails = FullAtDirectory(disk)
    with pytest.raises(DiskFailedError, match="sync the name of"):
        Snapshots(fails, store.snapshots.newest).receive(metadata(5), len(data), 0, data)
