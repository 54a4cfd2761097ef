"""Snapshots that a server takes, and reading them."""

import tracemalloc
from collections.abc import Callable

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
from tests.support.configurations import configuration_of

from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import File
from quorate.storage.errors import CorruptionError
from quorate.storage.snapshot_file import SYNC_BYTES
from quorate.storage.snapshots import OWN, RECEIVED, SnapshotPart, Snapshots, snapshot_name


class CountingDisk:
    """A disk that records the most unsynced bytes of any file."""

    def __init__(self) -> None:
        self._disk = MemoryDisk()
        self.location = self._disk.location
        self.names = self._disk.names
        self.open: Callable[[str], File] = self._disk.open
        self.rename = self._disk.rename
        self.remove = self._disk.remove
        self.sync_directory = self._disk.sync_directory
        self.most_unsynced = 0

    def create(self, name: str) -> File:
        return CountingFile(self, self._disk.create(name))


class CountingFile:
    def __init__(self, disk: CountingDisk, file: File) -> None:
        self._disk = disk
        self._file = file
        self._unsynced = 0
        self.read_all = file.read_all
        self.read_at = file.read_at
        self.truncate = file.truncate
        self.preallocate = file.preallocate
        self.close = file.close

    @property
    def size(self) -> int:
        return self._file.size

    def write_at(self, offset: int, data: bytes) -> None:
        self._file.write_at(offset, data)
        self._unsynced += len(data)
        self._disk.most_unsynced = max(self._disk.most_unsynced, self._unsynced)

    def sync(self) -> None:
        self._file.sync()
        self._unsynced = 0


class OpeningDisk(CountingDisk):
    """A disk that counts its open files."""

    def __init__(self) -> None:
        super().__init__()
        self.open_files = 0
        self.open = self._open

    def _open(self, name: str) -> File:
        file = CountingFile(self, self._disk.open(name))
        file.close = self._close
        self.open_files += 1
        return file

    def _close(self) -> None:
        self.open_files -= 1


def test_new_store_has_no_snapshot(disk):
    store = new_store(disk)
    assert store.snapshots.newest is None
    assert store.snapshots.read(0, 0, 10) is None
    store.close()


def test_snapshot_in_parts(disk):
    store = new_store(disk)
    save(store, LogWrite(1, 1, None, entries(1, 10)))
    snapshots = store.snapshots
    assert snapshots.write(SnapshotPart(metadata(7), (b"a" * 1000,), True, False)) is None
    assert snapshots.write(SnapshotPart(metadata(7), (b"b", b""), False, False)) is None
    assert snapshots.newest is None
    stored = snapshots.write(SnapshotPart(metadata(7), (b"c",), False, True))
    assert stored is not None
    assert snapshots.newest == stored
    assert stored.metadata == metadata(7)
    save(store, LogWrite(2, 1, None, entries(11, 12), start=LogStart(5, 1)))
    size = store.raft_state_bytes
    store.close()
    store = open_store(disk)
    assert list(store.snapshots.sections()) == [b"a" * 1000, b"b", b"", b"c"]
    state = store.take_durable_state()
    assert state.snapshot == metadata(7)
    assert state.snapshot_size == stored.size
    assert state.start == LogStart(5, 1)
    assert state.entries == entries(6, 12)
    assert store.raft_state_bytes == size
    store.close()


def test_empty_snapshot_has_no_sections(disk):
    store = new_store(disk)
    store.snapshots.write(whole(1))
    assert list(store.snapshots.sections()) == []
    store.close()


def test_size_of_a_small_snapshot():
    """MIT's course 6.824 allows 500 bytes, of which the state takes about 300."""
    store = new_store(MemoryDisk())
    members = configuration_of((1, 2, 3, 4, 5, 6, 7))
    covered = SnapshotMetadata(2**40, 2**20, 2**40, members)
    stored = store.snapshots.write(SnapshotPart(covered, (b"x" * 300,), True, True))
    assert stored is not None
    assert 300 < stored.size < 460


# Several snapshots.


def test_first_part_discards_an_unfinished_one(disk):
    store = new_store(disk)
    store.snapshots.write(part(5, b"old", is_first=True))
    store.snapshots.write(part(7, b"new", is_first=True))
    store.snapshots.write(part(7, b"end", is_last=True))
    assert list(store.snapshots.sections()) == [b"new", b"end"]
    store.close()


def test_mixed_parts_are_refused():
    store = new_store(MemoryDisk())
    with pytest.raises(AssertionError, match="begins with its first part"):
        store.snapshots.write(part(5, b"a"))
    store.snapshots.write(part(5, b"a", is_first=True))
    with pytest.raises(AssertionError, match="belong together"):
        store.snapshots.write(part(6, b"b"))


def test_restart_removes_unfinished_ones(disk):
    store = new_store(disk)
    store.snapshots.write(whole(3, b"whole"))
    store.snapshots.write(part(5, b"a", is_first=True))
    store.snapshots.receive(metadata(8), 1000, 0, b"b" * 100)
    assert {OWN, RECEIVED} <= set(disk.names())
    store.close()
    store = open_store(disk)
    assert not {OWN, RECEIVED} & set(disk.names())
    assert list(store.snapshots.sections()) == [b"whole"]
    store.close()


def test_only_the_newest_is_kept(disk):
    store = new_store(disk)
    for index in (3, 5, 9):
        store.snapshots.write(whole(index, b"state"))
    assert snapshot_names(disk) == [snapshot_name(LogStart(9, 1))]
    store.close()


def test_equal_or_older_replaces_nothing(disk):
    """Otherwise a follower could get pieces of two files with one index."""
    store = new_store(disk)
    newest = store.snapshots.write(whole(9, b"newest"))
    assert store.snapshots.write(whole(9, b"again")) == newest
    assert store.snapshots.write(whole(8, b"older")) == newest
    for index in (8, 9):
        data = file_of(whole(index, b"received"))
        assert store.snapshots.receive(metadata(index), len(data), 0, data) == len(data)
    assert store.snapshots.newest == newest
    assert list(store.snapshots.sections()) == [b"newest"]
    assert not {OWN, RECEIVED} & set(disk.names())
    store.close()


# Reading.


def test_previous_snapshot_stays_readable(disk):
    store = new_store(disk)
    files = {index: file_of(whole(index, b"state" * index)) for index in (3, 5, 9)}
    for index in (3, 5):
        store.snapshots.write(whole(index, b"state" * index))
    assert store.snapshots.read(3, 0, 10_000) == files[3]
    assert store.snapshots.read(5, 10, 20) == files[5][10:30]
    assert store.snapshots.read(4, 0, 10) is None
    store.snapshots.write(whole(9, b"state" * 9))
    assert store.snapshots.read(3, 0, 10) is None
    assert store.snapshots.read(5, 0, 10_000) == files[5]
    assert store.snapshots.read(9, 0, 10_000) == files[9]
    store.close()


def test_check_of_snapshots_in_use():
    disk = MemoryDisk()
    snapshots = Snapshots(disk, None)
    for index in (5, 7):
        snapshots.write(whole(index, bytes(1000)))
        snapshots.check(index)
    disk.open(snapshot_name(LogStart(7, 1))).write_at(500, b"damage")
    with pytest.raises(CorruptionError, match="checksum"):
        snapshots.check(7)
    snapshots.check(5)
    snapshots.check(4)  # it was removed


def test_damaged_snapshot_is_replaceable(disk):
    store = new_store(disk)
    store.snapshots.write(whole(5, b"older"))
    store.snapshots.write(whole(7, bytes(1000)))
    disk.open(snapshot_name(LogStart(7, 1))).write_at(500, b"damage")
    another = whole(7, bytes(500), bytes(500))
    store.snapshots.write(another)
    assert store.snapshots.read(7, 500, 6) == b"damage", "the damage was not noticed"
    with pytest.raises(CorruptionError):
        store.snapshots.check(7)
    stored = store.snapshots.write(another)
    assert stored == store.snapshots.newest
    store.snapshots.check(7)
    assert store.snapshots.read(7, 0, 10_000) == file_of(another)
    store.snapshots.write(whole(7, b"not this one"))
    assert store.snapshots.read(7, 0, 10_000) == file_of(another)
    assert list(store.snapshots.sections()) == [bytes(500), bytes(500)]
    assert [name for name in disk.names() if "snapshot" in name] == [snapshot_name(LogStart(7, 1))]
    store.close()


def test_truncated_file_is_found_by_read(disk):
    store = new_store(disk)
    store.snapshots.write(whole(7, bytes(1000)))
    disk.open(snapshot_name(LogStart(7, 1))).truncate(500)
    assert len(store.snapshots.read(7, 0, 500) or b"") == 500
    for offset in (100, 500, 600):
        with pytest.raises(CorruptionError, match="ends"):
            store.snapshots.read(7, offset, 500)
    store.close()


def test_sections_ignore_newer_snapshots(disk):
    store = new_store(disk)
    store.snapshots.write(whole(3, b"a", b"b", b"c"))
    sections = store.snapshots.sections()
    assert next(sections) == b"a"
    for index in (5, 7, 9):
        store.snapshots.write(whole(index, b"other"))
    assert list(sections) == [b"b", b"c"]
    store.close()


def test_sections_are_read_lazily():
    store = new_store(MemoryDisk())
    section = bytes(1_000_000)
    store.snapshots.write(whole(3, *[section] * 8))
    tracemalloc.start()
    try:
        for each in store.snapshots.sections():
            assert len(each) == 1_000_000
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 5_000_000


def test_dropped_reader_closes_its_file():
    """Otherwise the space of a removed snapshot would be lost until the process ends."""
    disk = OpeningDisk()
    store = new_store(disk)
    store.snapshots.write(whole(3, b"a", b"b"))
    opened = disk.open_files
    for read in range(4):
        sections = store.snapshots.sections()
        assert [next(sections, None) for _ in range(read)] == [b"a", b"b", None][:read]
        assert disk.open_files == opened + (read < 3)
        del sections
        assert disk.open_files == opened
    store.close()


@pytest.mark.long
def test_long_snapshot_is_synced_often():
    """So neither its last sync nor a sync of the log has to write all of it."""
    disk = CountingDisk()
    snapshots = Snapshots(disk, None)
    snapshots.write(part(5, bytes(1024), is_first=True))
    section = b"x" * (SYNC_BYTES // 4)
    for _ in range(12):
        snapshots.write(part(5, section))
    snapshots.write(part(5, b"end", is_last=True))
    assert disk.most_unsynced < 2 * SYNC_BYTES
    data = file_of(SnapshotPart(metadata(9), (section,) * 12, True, True))
    for offset in range(0, len(data), SYNC_BYTES // 4):
        piece = data[offset : offset + SYNC_BYTES // 4]
        snapshots.receive(metadata(9), len(data), offset, piece)
    assert snapshots.newest is not None
    assert snapshots.newest.metadata.index == 9
    assert disk.most_unsynced < 2 * SYNC_BYTES


# The beginning of the log.


def test_log_start_needs_a_snapshot():
    store = new_store(MemoryDisk())
    save(store, LogWrite(1, 1, None, entries(1, 10)))
    with pytest.raises(AssertionError, match="only after a durable snapshot"):
        store.append(LogWrite(2, 1, None, start=LogStart(5, 1)))
    store.snapshots.write(whole(4, b"state"))
    with pytest.raises(AssertionError, match="other entries stay in the log"):
        store.append(LogWrite(2, 1, None, start=LogStart(5, 1)))


@pytest.mark.long
def test_segments_before_start_are_removed(disk):
    store = new_store(disk)
    for index in range(1, 400):
        save(store, LogWrite(index, 1, None, entries(index, index)))
    assert len([name for name in disk.names() if name.endswith(".wal")]) > 3
    store.snapshots.write(whole(399, b"state"))
    save(store, LogWrite(400, 1, None, start=LogStart(399, 1)))
    assert store.has_dead_segments
    store.remove_dead_segments()
    assert not store.has_dead_segments
    assert len([name for name in disk.names() if name.endswith(".wal")]) == 1
    save(store, LogWrite(401, 1, None, entries(400, 401)))
    size = store.raft_state_bytes
    store.close()
    store = open_store(disk)
    assert store.take_durable_state().entries == entries(400, 401)
    assert store.raft_state_bytes == size
    store.close()
