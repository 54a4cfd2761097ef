"""The persister: a disk that can be copied, and read as two byte strings."""

import pytest
from tests.support.configurations import configuration_of

from quorate.lab.environment.persister import Persister
from quorate.lab.raft.server import open_store
from quorate.raft.configuration import Member, NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage.snapshots import SnapshotPart
from quorate.storage.store import Store

ONE = NodeId(1)


def initialized():
    persister = Persister()
    Store.initialize(
        persister,
        cluster_id="lab",
        node=ONE,
        data_id="lab-1",
        members=(Member(ONE),),
        segment_size=4096,
    )
    return persister


def write(store, number, data):
    entry = Entry(number, 1, 0, EntryKind.DATA, data)
    store.append(LogWrite(number, 1, ONE, (entry,)))
    store.sync()


def entries(persister):
    return [entry.data for entry in Store.open(persister.copy()).take_durable_state().entries]


def test_new_persister_is_empty():
    assert Persister().read_raft_state() == b""
    assert Persister().read_snapshot() == b""
    assert Persister().raft_state_size == 0
    assert Persister().snapshot_size == 0


def test_copy_gets_no_later_writes():
    persister = initialized()
    store = Store.open(persister)
    write(store, 1, b"before")
    successor = persister.copy()
    write(store, 2, b"after")
    assert entries(successor) == [b"before"]
    assert entries(persister) == [b"before", b"after"]


@pytest.mark.long
def test_two_strings_restore_a_persister():
    persister = initialized()
    store = Store.open(persister)
    for number in range(1, 100):
        write(store, number, b"x" * 100)
    restored = Persister(persister.read_raft_state(), persister.read_snapshot())
    assert restored.read_raft_state() == persister.read_raft_state()
    assert len(entries(restored)) == 99


def test_size_has_everything_saved():
    persister = Persister()
    store = open_store(persister, me=0, servers=3)
    assert persister.raft_state_size == len(persister.read_raft_state())
    assert persister.raft_state_size < 400, "blank space counts"
    write(store, 1, b"x" * 100)
    for _ in range(200):
        write(store, 2, b"x" * 100)
    assert persister.raft_state_size == len(persister.read_raft_state())
    assert persister.raft_state_size > 200 * 100, "replaced entries do not count"
    assert store.raft_state_bytes < 400


def test_raft_state_has_no_snapshot():
    persister = initialized()
    store = Store.open(persister)
    write(store, 1, b"x")
    before = persister.raft_state_size
    covered = SnapshotMetadata(1, 1, 0, configuration_of((1,)))
    for is_last in (False, True):
        part = SnapshotPart(covered, (b"x" * 999,), is_first=not is_last, is_last=is_last)
        store.snapshots.write(part)
        assert persister.raft_state_size == before
        assert (persister.snapshot_size > 0) == is_last
