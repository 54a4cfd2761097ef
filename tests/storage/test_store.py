"""The store: initialisation, starts, and what it remembers."""

import gc
import random
import tracemalloc

import pytest
from tests.storage.stores import MEMBERS, initialize_store, new_store, open_store, save

from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import DurableState, LogWrite
from quorate.raft.snapshot import SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.errors import CorruptionError, DiskFullError, IdentityError, NoDataError
from quorate.storage.segments import segment_name
from quorate.storage.snapshots import SnapshotPart

ENTRY = Entry(1, 1, 5, EntryKind.DATA, b"data")


def test_new_store_is_empty(disk):
    store = new_store(disk)
    assert store.identity.cluster_id == "cluster"
    assert store.identity.node == 1
    assert store.identity.data_id == "data-1"
    assert store.identity.members == MEMBERS
    assert store.take_durable_state() == DurableState(
        0, None, SnapshotMetadata(0, 0, 0, Configuration(MEMBERS))
    )
    store.close()


def test_writes_survive_a_restart(disk):
    store = new_store(disk)
    save(store, LogWrite(1, 3, NodeId(2), (ENTRY,)))
    size = store.raft_state_bytes
    store.close()
    store = open_store(disk)
    state = store.take_durable_state()
    assert (state.term, state.voted_for, state.entries) == (3, NodeId(2), (ENTRY,))
    assert store.raft_state_bytes == size
    store.close()


@pytest.mark.long
def test_store_keeps_no_entries(disk):
    """Entries that the core drops must not stay in memory."""
    store = new_store(disk)
    save(store, LogWrite(1, 1, None, (Entry(1, 1, 5, EntryKind.DATA, bytes(3000)),)))
    store.close()
    gc.collect()  # the finalizers of earlier tests must not run during the trace
    tracemalloc.start(25)
    try:
        store = open_store(disk)
        store.take_durable_state()
        gc.collect()
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()
    in_this_thread = snapshot.filter_traces([tracemalloc.Filter(True, __file__, all_frames=True)])
    assert [trace for trace in in_this_thread.traces if trace.size >= 3000] == []
    with pytest.raises(AssertionError):
        store.take_durable_state()
    store.close()


def test_starts_are_counted(disk):
    initialize_store(disk)
    for boot in (1, 2, 3):
        store = open_store(disk)
        assert store.identity.boot == boot
        store.close()


def test_boot_survives_a_power_loss():
    for seed in range(20):
        disk = MemoryDisk()
        initialize_store(disk)
        open_store(disk)
        disk.crash(random.Random(seed))
        assert open_store(disk).identity.boot == 2


def test_second_initialisation_is_refused(disk):
    initialize_store(disk)
    with pytest.raises(IdentityError, match="already the data directory of node 1 of cluster"):
        initialize_store(disk)


def test_empty_directory_is_not_opened(disk):
    with pytest.raises(NoDataError, match="holds no data of a node"):
        open_store(disk)
    assert disk.names() == []


def test_log_without_an_identity_is_refused(disk):
    store = new_store(disk)
    save(store, LogWrite(1, 1, None, (ENTRY,)))
    store.close()
    disk.remove("identity.json")
    with pytest.raises(IdentityError):
        open_store(disk)
    with pytest.raises(IdentityError, match="holds the log of a node"):
        initialize_store(disk)


def test_snapshot_of_another_node_is_refused(disk):
    """Otherwise it would become the state of the new node."""
    store = new_store(disk)
    metadata = SnapshotMetadata(9, 4, 900, Configuration(MEMBERS))
    store.snapshots.write(SnapshotPart(metadata, (b"state",), is_first=True, is_last=True))
    store.close()
    for name in disk.names():
        if not name.endswith(".snapshot"):
            disk.remove(name)
    left = disk.names()
    with pytest.raises(IdentityError, match="holds the snapshot of a node"):
        initialize_store(disk)
    assert disk.names() == left


def test_peer_is_remembered(disk):
    store = new_store(disk)
    store.remember_peer(NodeId(2), "data-2")
    store.remember_peer(NodeId(2), "data-2")
    assert store.identity.peer_data_ids == {2: "data-2"}
    store.close()
    store = open_store(disk)
    assert store.identity.peer_data_ids == {2: "data-2"}
    store.remember_peer(NodeId(2), "another")
    store.close()
    store = open_store(disk)
    assert store.identity.peer_data_ids == {2: "another"}
    store.close()


def test_remembered_peer_is_durable():
    for seed in range(20):
        disk = MemoryDisk()
        initialize_store(disk)
        open_store(disk).remember_peer(NodeId(2), "data-2")
        disk.crash(random.Random(seed))
        assert open_store(disk).identity.peer_data_ids == {2: "data-2"}


def test_known_peer_needs_no_write():
    disk = MemoryDisk()
    store = new_store(disk)
    store.remember_peer(NodeId(2), "data-2")
    disk.stop_after(0)  # any write would raise
    store.remember_peer(NodeId(2), "data-2")


def test_damaged_log_is_left_untouched():
    disk = MemoryDisk()
    initialize_store(disk)
    disk.open(segment_name(1)).write_at(10, b"\xff")
    disk.stop_after(0)  # any write would raise
    with pytest.raises(CorruptionError, match=r"0000000001.wal is damaged at byte 0"):
        open_store(disk)


def test_start_after_a_full_disk():
    disk = MemoryDisk()
    store = new_store(disk)
    disk.limit_capacity(0)
    with pytest.raises(DiskFullError):
        store.append(LogWrite(1, 1, None, (Entry(1, 1, 0, EntryKind.DATA, bytes(9000)),)))
    with pytest.raises(DiskFullError):
        open_store(disk)
    disk.limit_capacity(None)
    assert open_store(disk).take_durable_state().entries == ()


def test_next_segment_is_prepared(disk):
    store = new_store(disk)
    save(store, LogWrite(1, 1, None, (Entry(1, 1, 0, EntryKind.DATA, bytes(3000)),)))
    assert store.needs_next_segment
    assert store.prepare_next_segment() is None
    assert not store.needs_next_segment
    store.close()
