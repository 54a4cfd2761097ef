"""Stores of node 1 of a cluster, with small segments, and small snapshots for them."""

from tests.support.configurations import configuration_of

from quorate.raft.configuration import Member, NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import Disk
from quorate.storage.snapshots import SnapshotPart, Snapshots
from quorate.storage.store import Store

SEGMENT_SIZE = 1024
MEMBERS = tuple(Member(NodeId(node), f"h:{node}") for node in (1, 2, 3))


def initialize_store(disk: Disk) -> None:
    Store.initialize(
        disk,
        cluster_id="cluster",
        node=NodeId(1),
        data_id="data-1",
        members=MEMBERS,
        segment_size=SEGMENT_SIZE,
    )


def open_store(disk: Disk) -> Store:
    return Store.open(disk, segment_size=SEGMENT_SIZE)


def new_store(disk: Disk) -> Store:
    initialize_store(disk)
    return open_store(disk)


def initialized_disk() -> MemoryDisk:
    disk = MemoryDisk()
    initialize_store(disk)
    return disk


def save(store: Store, *writes: LogWrite) -> None:
    for write in writes:
        store.append(write)
        store.sync()


def entries(first: int, last: int, term: int = 1, length: int = 4) -> tuple[Entry, ...]:
    return tuple(
        Entry(index, term, index * 10, EntryKind.DATA, bytes([term]) * length)
        for index in range(first, last + 1)
    )


def metadata(index: int, term: int = 1) -> SnapshotMetadata:
    return SnapshotMetadata(index, term, index * 10, configuration_of((1, 2, 3)))


def whole(index: int, *sections: bytes, term: int = 1) -> SnapshotPart:
    return SnapshotPart(metadata(index, term), sections, is_first=True, is_last=True)


def part(
    index: int, *sections: bytes, is_first: bool = False, is_last: bool = False
) -> SnapshotPart:
    return SnapshotPart(metadata(index), sections, is_first=is_first, is_last=is_last)


def file_of(snapshot: SnapshotPart) -> bytes:
    """The bytes of its file."""
    snapshots = Snapshots(MemoryDisk(), None)
    stored = snapshots.write(snapshot)
    assert stored is not None
    data = snapshots.read(stored.metadata.index, 0, stored.size)
    assert data is not None
    return data


def snapshot_names(disk: Disk) -> list[str]:
    return [name for name in disk.names() if name.endswith(".snapshot")]
