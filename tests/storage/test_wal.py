"""The log: writing, its start, segments, and full or failing disks."""

import random
import threading

import pytest
from tests.storage.logs import BEGINNING, SEGMENT_SIZE, entry, new_log, reopen, save, write

from quorate.raft.configuration import NodeId
from quorate.raft.snapshot import LogStart
from quorate.runtime.files.disk import DirectoryDisk
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.errors import (
    DiskFailedError,
    DiskFullError,
    IdentityError,
)
from quorate.storage.recovery import LogContents
from quorate.storage.segments import (
    SPARE,
    Segment,
    segment_name,
    segment_numbers,
    segment_size_for,
)
from quorate.storage.wal import WriteAheadLog


class UnremovableDisk(MemoryDisk):
    """A disk that fails to remove segments."""

    def remove(self, name: str) -> None:
        if name.endswith(".wal"):
            raise DiskFailedError(name, "remove", "injected I/O error")
        super().remove(name)


# Writing and reading.


def test_new_log_is_empty():
    disk = MemoryDisk()
    new_log(disk)
    assert reopen(disk)[1] == LogContents(0, None, BEGINNING)


def test_writes_survive_a_restart():
    disk = MemoryDisk()
    log = new_log(disk)
    save(
        log,
        write(1, voted_for=2),
        write(1, entry(1, 1), entry(2, 1), voted_for=2),
        write(2, entry(3, 2)),
    )
    expected = LogContents(2, None, BEGINNING, (entry(1, 1), entry(2, 1), entry(3, 2)))
    assert reopen(disk)[1] == expected


def test_entries_replace_later_ones():
    disk = MemoryDisk()
    log = new_log(disk)
    save(
        log,
        write(1, entry(1, 1), entry(2, 1), entry(3, 1), entry(4, 1)),
        write(2, entry(2, 2, b"other")),
    )
    assert reopen(disk)[1].entries == (entry(1, 1), entry(2, 2, b"other"))


# The start of the log.


def test_moved_start_survives_a_restart():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, entry(1, 1), entry(2, 1), entry(3, 1)))
    save(log, write(2, start=(2, 1), voted_for=3))
    assert reopen(disk)[1] == LogContents(2, NodeId(3), LogStart(2, 1), (entry(3, 1),))
    save(log, write(2, entry(4, 2), start=(3, 1)))
    assert reopen(disk)[1] == LogContents(2, None, LogStart(3, 1), (entry(4, 2),))
    save(log, write(2, start=(3, 1)))  # once more, which changes nothing
    assert reopen(disk)[1] == LogContents(2, None, LogStart(3, 1), (entry(4, 2),))


def test_start_at_an_unknown_entry():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, entry(1, 1), entry(2, 1), entry(3, 1)))
    save(log, write(2, start=(2, 2)))
    assert reopen(disk)[1] == LogContents(2, None, LogStart(2, 2))
    save(log, write(7, entry(101, 7), entry(102, 7), start=(100, 7)))
    expected = LogContents(7, None, LogStart(100, 7), (entry(101, 7), entry(102, 7)))
    assert reopen(disk)[1] == expected
    save(log, write(7, entry(101, 7, b"other")))
    assert reopen(disk)[1].entries == (entry(101, 7, b"other"),)


def test_start_within_a_batch_of_terms():
    """A follower that has missed elections gets such batches."""
    terms = (1, 1, 2, 4, 4, 7)
    entries = [entry(index, term) for index, term in enumerate(terms, start=1)]
    for index, term in enumerate(terms, start=1):
        disk = MemoryDisk()
        log = new_log(disk)
        save(log, write(7, *entries), write(7, start=(index, term)))
        assert reopen(disk)[1].entries == tuple(entries[index:])
        for another in {1, 2, 4, 7} - {term}:
            disk = MemoryDisk()
            log = new_log(disk)
            save(log, write(7, *entries), write(7, start=(index, another)))
            assert reopen(disk)[1].entries == ()


def test_moved_start_in_a_new_segment():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, *(entry(index, 1, bytes(100)) for index in range(1, 9))))
    save(log, write(1, entry(7, 1, bytes(3000)), start=(4, 1)))
    contents = reopen(disk)[1]
    assert contents.start == LogStart(4, 1)
    assert [each.index for each in contents.entries] == [5, 6, 7]
    assert len(contents.entries[-1].data) == 3000


def test_start_outlives_the_segment_that_recorded_it():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, entry(1, 1), entry(2, 1)), write(1, start=(2, 1)))
    save(log, write(1, entry(3, 1, bytes(SEGMENT_SIZE))))
    assert segment_numbers(disk) == [1, 2]
    disk.remove(segment_name(1))
    contents = reopen(disk)[1]
    assert (contents.start, [each.index for each in contents.entries]) == (LogStart(2, 1), [3])


def test_invalid_start_is_refused():
    log = new_log(MemoryDisk())
    save(log, write(2, entry(1, 2), entry(2, 2), entry(3, 2)), write(2, start=(2, 2)))
    for wrong in ((1, 2), (2, 1)):
        with pytest.raises(AssertionError, match="never goes back"):
            log.append(write(2, start=wrong))
    with pytest.raises(AssertionError, match="no later term"):
        log.append(write(2, start=(3, 3)))
    with pytest.raises(AssertionError, match="no gap"):
        log.append(write(2, entry(3, 2), start=(3, 2)))
    with pytest.raises(AssertionError, match="no gap"):
        log.append(write(2, entry(7, 2), start=(5, 2)))


@pytest.mark.long
def test_removal_while_another_thread_appends(tmp_path):
    done = threading.Event()

    def clean() -> None:
        while not done.is_set():
            if log.has_dead_segments:
                log.remove_dead_segments()
            if log.needs_next_segment:
                log.prepare_next_segment()

    with DirectoryDisk(tmp_path) as disk:
        log = new_log(disk)
        thread = threading.Thread(target=clean)
        thread.start()
        try:
            for index in range(1, 301):
                start = (index - 5, 1) if index % 10 == 0 else None
                save(log, write(1, entry(index, 1, bytes(400)), start=start))
        finally:
            done.set()
            thread.join()
        log.remove_dead_segments()
        assert len(segment_numbers(disk)) < 6
        log.close()
        log, contents = reopen(disk)
        assert contents.start == LogStart(295, 1)
        assert [each.index for each in contents.entries] == list(range(296, 301))
        log.close()


def test_failed_removal_ends_the_log():
    disk = UnremovableDisk()
    log = new_log(disk)
    save(log, *(write(1, entry(index, 1, bytes(400))) for index in range(1, 9)))
    save(log, write(1, start=(8, 1)))
    with pytest.raises(DiskFailedError, match="remove"):
        log.remove_dead_segments()
    with pytest.raises(DiskFailedError, match="remove"):
        log.append(write(1, entry(9, 1)))


# Segments.


def test_full_segment_is_followed_by_another():
    disk = MemoryDisk()
    log = new_log(disk)
    writes = [write(3, entry(index, 3, bytes(200)), voted_for=1) for index in range(1, 21)]
    save(log, *writes)
    assert segment_numbers(disk) == [1, 2, 3, 4, 5]
    assert all(disk.open(segment_name(n)).size == SEGMENT_SIZE for n in segment_numbers(disk))
    state = reopen(disk)[1]
    assert (state.term, state.voted_for) == (3, 1)
    assert [each.index for each in state.entries] == list(range(1, 21))


def test_frame_larger_than_a_segment():
    disk = MemoryDisk()
    log = new_log(disk)
    large = entry(2, 1, b"x" * 10_000)
    save(log, write(1, entry(1, 1)), write(1, large), write(1, entry(3, 1)))
    sizes = [disk.open(segment_name(number)).size for number in segment_numbers(disk)]
    assert sizes[0] == sizes[2] == SEGMENT_SIZE
    assert 10_000 < sizes[1] < 10_200
    assert reopen(disk)[1].entries == (entry(1, 1), large, entry(3, 1))


@pytest.mark.parametrize(("log_mib", "segment_mib"), [(0, 1), (1, 1), (8, 2), (64, 16), (1024, 16)])
def test_short_log_has_small_segments(log_mib, segment_mib):
    assert segment_size_for(log_mib * 1024**2) == segment_mib * 1024**2


def test_reopened_log_uses_its_last_segment():
    disk = MemoryDisk()
    new_log(disk)
    for index in range(1, 4):
        log, _ = reopen(disk)
        save(log, write(1, entry(index, 1)))
    assert segment_numbers(disk) == [1]
    assert len(reopen(disk)[1].entries) == 3


def test_next_segment_is_prepared():
    disk = MemoryDisk()
    log = new_log(disk)
    assert not log.needs_next_segment
    save(log, write(1, entry(1, 1, bytes(600))))
    assert log.needs_next_segment
    assert log.prepare_next_segment() is None
    assert not log.needs_next_segment
    assert log.prepare_next_segment() is None
    assert disk.names() == [segment_name(1), SPARE]
    disk.limit_capacity(0)  # the spare segment has its space already
    save(log, write(1, entry(2, 1, bytes(600))))
    assert disk.names() == [segment_name(1), segment_name(2), "last-segment-2"]
    assert len(reopen(disk)[1].entries) == 2


def test_segment_grows_with_a_large_entry():
    disk = MemoryDisk()
    log = new_log(disk)
    log.prepare_next_segment()
    save(log, write(1, entry(1, 1, bytes(5000))))
    assert SPARE not in disk.names()
    save(log, write(1, entry(2, 1, bytes(5000))))
    save(log, write(1, entry(3, 1)))
    assert segment_numbers(disk) == [1, 2, 3, 4]
    assert len(reopen(disk)[1].entries) == 3


def test_restart_removes_the_spare_segment():
    disk = MemoryDisk()
    log = new_log(disk)
    log.prepare_next_segment()
    log.close()
    reopen(disk)
    assert disk.names() == [segment_name(1)]


def test_full_disk_while_preparing():
    disk = MemoryDisk()
    log = new_log(disk)
    disk.limit_capacity(SEGMENT_SIZE + 100)
    warning = log.prepare_next_segment()
    assert isinstance(warning, DiskFullError)
    assert disk.names() == [segment_name(1)]
    save(log, write(1, entry(1, 1)))
    disk.limit_capacity(None)
    assert log.prepare_next_segment() is None


def test_full_disk_reported_by_a_sync():
    """Otherwise the next attempt would find the name of the spare segment taken."""
    disk = MemoryDisk()
    log = new_log(disk)
    disk.fail_next_sync(is_full=True)
    assert isinstance(log.prepare_next_segment(), DiskFullError)
    assert disk.names() == [segment_name(1)]
    assert log.prepare_next_segment() is None


@pytest.mark.long
def test_preparing_while_another_thread_appends(tmp_path):
    done = threading.Event()

    def prepare() -> None:
        while not done.is_set():
            log.prepare_next_segment()

    with DirectoryDisk(tmp_path) as disk:
        log = new_log(disk)
        thread = threading.Thread(target=prepare)
        thread.start()
        try:
            save(log, *(write(1, entry(index, 1, bytes(400))) for index in range(1, 101)))
        finally:
            done.set()
            thread.join()
        log.close()
        log, state = reopen(disk)
        assert [each.index for each in state.entries] == list(range(1, 101))
        log.close()


# Full and failing disks.


def test_full_disk_ends_the_log():
    disk = MemoryDisk(capacity=2 * SEGMENT_SIZE)
    log = new_log(disk)
    saved = 4
    save(log, *(write(1, entry(index, 1, bytes(300))) for index in range(1, saved + 1)))
    with pytest.raises(DiskFullError, match="free some space and start the node again"):
        log.append(write(1, entry(saved + 1, 1, bytes(300))))
    with pytest.raises(DiskFullError):
        log.append(write(1, entry(1, 1)))
    with pytest.raises(DiskFullError):
        log.sync()
    disk.limit_capacity(10 * SEGMENT_SIZE)
    log, state = reopen(disk)
    assert len(state.entries) == saved
    save(log, write(1, entry(saved + 1, 1, bytes(300))))
    assert len(reopen(disk)[1].entries) == saved + 1


def test_failed_sync_is_never_retried():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, entry(1, 1)))
    log.append(write(1, entry(2, 1)))
    disk.fail_next_sync()
    with pytest.raises(DiskFailedError):
        log.sync()
    for call in (log.sync, log.prepare_next_segment):
        with pytest.raises(DiskFailedError):
            call()
    with pytest.raises(DiskFailedError):
        log.append(write(1, entry(2, 1)))


def test_failed_sync_of_a_spare_segment():
    disk = MemoryDisk()
    log = new_log(disk)
    disk.fail_next_sync()
    with pytest.raises(DiskFailedError):
        log.prepare_next_segment()
    with pytest.raises(DiskFailedError):
        log.append(write(1, entry(1, 1)))


def test_failed_sync_while_opening():
    disk = MemoryDisk()
    new_log(disk)
    disk.fail_next_sync()
    with pytest.raises(DiskFailedError):
        reopen(disk)


def test_second_append_needs_a_sync():
    log = new_log(MemoryDisk())
    log.append(write(1, entry(1, 1)))
    with pytest.raises(AssertionError, match="at most one frame is unsynced"):
        log.append(write(1, entry(2, 1)))


def test_invalid_write_is_refused():
    log = new_log(MemoryDisk())
    save(log, write(2, entry(1, 2)))
    with pytest.raises(AssertionError, match="no gap"):
        log.append(write(2, entry(3, 2)))
    with pytest.raises(AssertionError, match="never goes back"):
        log.append(write(1))


# The size of the state.


def test_size_of_the_files():
    disk = MemoryDisk()
    log = new_log(disk)
    rng = random.Random(1)
    save(log, write(1, entry(1, 1)))
    for index in range(2, 1_000):
        start = (index - 1, 1) if rng.random() < 0.02 else None
        save(log, write(1, entry(index, 1, bytes(rng.randrange(50))), start=start))
        log.remove_dead_segments()
        log.prepare_next_segment()
        files = sum(disk.open(name).size for name in disk.names())
        # Each segment also has a header, and blank space that was too short for the next frame.
        assert files <= 1.25 * log.raft_state_bytes + 3 * SEGMENT_SIZE


def test_size_of_the_state():
    disk = MemoryDisk()
    log = new_log(disk)
    empty = log.raft_state_bytes
    save(log, write(1, entry(1, 1, bytes(100))))
    one = log.raft_state_bytes
    assert 100 < one - empty < 150
    save(log, write(1, *(entry(index, 1, bytes(100)) for index in range(2, 30))))
    assert log.raft_state_bytes > 28 * 100
    save(log, write(1, entry(2, 1, bytes(100))))
    assert log.raft_state_bytes == one + (one - empty)
    assert reopen(disk)[0].raft_state_bytes == log.raft_state_bytes


# Initialisation.


def test_interrupted_creation_is_completed():
    disk = MemoryDisk()
    new_log(disk)
    new_log(disk)
    assert reopen(disk)[1] == LogContents(0, None, BEGINNING)


def test_existing_log_is_not_replaced():
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, write(1, voted_for=1))
    with pytest.raises(IdentityError, match="holds the log of a node"):
        WriteAheadLog.create(disk)
    assert reopen(disk)[1] == LogContents(1, NodeId(1), BEGINNING)


@pytest.mark.parametrize(("size", "is_large"), [(1_000, False), (400_000, True)])
def test_the_mean_size_of_frames_decides_on_zeros(size, is_large):
    segment = Segment(1, MemoryDisk().create("segment"), end=1_000_000)
    assert not segment.has_large_frames, "frames before a restart do not count"
    for sequence, length in enumerate((10, size, size, 400_000)):
        segment.append(bytes(length), sequence)
    assert segment.has_large_frames == is_large
