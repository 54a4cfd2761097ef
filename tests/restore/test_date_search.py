"""A date in an archive gives the state of that time, a warning, or a refusal."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.archive.histories import WRITER
from tests.archive.memory_store import MemoryStore
from tests.replica.dated_log import HOUR_MS, START_MS, YEAR_MS, DatedLog
from tests.support.configurations import configuration_of

from quorate.archive.archive import Archive, remove_old
from quorate.archive.contents import NoSuchPointInTimeError, PieceContents
from quorate.raft.snapshot import SnapshotMetadata
from quorate.restore.points_in_time import PointInTime, replay_to_point_in_time
from quorate.restore.replay import ArchiveReader, Replay
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.readables import ReadableBytes
from quorate.storage.snapshot_file import SnapshotWriter


def archive_of(log, snapshots=(), lost=()):
    archive, state = Archive(MemoryStore(), "c"), Replay().state
    for entry, offsets in zip(log.entries, log.clock_offsets, strict=True):
        state.apply(entry)
        if entry.index not in lost:
            archive.add_piece(PieceContents((entry,), offsets), WRITER)
        if entry.index in snapshots:
            file = MemoryDisk().create("snapshot")
            place = (entry.index, entry.term, entry.time_ms)
            writer = SnapshotWriter(file, SnapshotMetadata(*place, configuration_of([1])))
            writer.write(tuple(filter(None, state.snapshot())), is_last=True)
            archive.add_snapshot(ReadableBytes(file.read_all()), "own", WRITER, offsets)
    return archive


def at(log, hours, **options):
    moment = PointInTime(date_ms=START_MS + int(hours * HOUR_MS))
    replay = replay_to_point_in_time(
        ArchiveReader(archive_of(log, **options)), moment, clock_ms=log.true_ms
    )
    return replay.index, " ".join(replay.remarks)


def wait(log, hours):
    for _ in range(hours):
        log.wait(HOUR_MS)


def after_wrong_boot():
    """Hour 1 and 2 are index 3 and 4; the boot at hour 3 is index 5, hour 4 and 5 follow."""
    log = DatedLog()
    wait(log, 2)
    log.clock_error_ms = YEAR_MS
    log.outage(HOUR_MS)
    wait(log, 2)
    return log


SNAPSHOTS = given(snapshots=st.sets(st.integers(1, 11), max_size=5))


@pytest.mark.long
@SNAPSHOTS
def test_right_dates_give_no_warning(snapshots):
    log = DatedLog()
    wait(log, 2)
    log.outage(HOUR_MS)
    wait(log, 2)
    assert [at(log, hours, snapshots=snapshots) for hours in (1.5, 3, 5)] == [
        (3, ""),
        (5, ""),
        (7, ""),
    ]
    index, remark = at(log, 2.5, snapshots=snapshots)
    assert (index, remark[:21]) == (4, "note: the time jumped")


@pytest.mark.long
@SNAPSHOTS
def test_time_after_a_boot_with_wrong_clocks_is_refused(snapshots):
    """It used to give the state before that boot."""
    log = after_wrong_boot()
    with pytest.raises(NoSuchPointInTimeError, match=r"365\.0 d ahead of this machine's clock"):
        at(log, 4.5, snapshots=snapshots)
    assert at(log, 1.5, snapshots=snapshots) == (3, "")
    index, remark = at(log, 4.5 + 365 * 24, snapshots=snapshots)
    assert (index, remark[:8]) == (6, "warning:")


@pytest.mark.long
@SNAPSHOTS
def test_times_before_the_error_and_after_the_correction_are_exact(snapshots):
    log = after_wrong_boot()
    log.clock_error_ms = 0
    log.correct()
    wait(log, 2)
    assert at(log, 1.5, snapshots=snapshots) == (3, "")
    assert at(log, 6.5, snapshots=snapshots) == (9, "")
    assert at(log, 7, snapshots=snapshots) == (10, "")
    with pytest.raises(NoSuchPointInTimeError, match="the time jumped from index 4"):
        at(log, 4.5, snapshots=snapshots)
    log.true_ms += HOUR_MS
    with pytest.raises(NoSuchPointInTimeError, match="it ends with index 10"):
        at(log, 7.5, snapshots=snapshots)


@pytest.mark.long
@SNAPSHOTS
def test_date_that_occurs_twice_is_refused(snapshots):
    log = DatedLog(clock_error_ms=2 * HOUR_MS)
    wait(log, 3)
    log.clock_error_ms = 0
    log.correct()
    wait(log, 3)
    with pytest.raises(NoSuchPointInTimeError, match=r"twice.*at index 4 .* and at index 7 "):
        at(log, 4.5, snapshots=snapshots)
    assert "2.0 h ahead of" in at(log, 2.5, snapshots=snapshots)[1]
    assert at(log, 5.5, snapshots=snapshots) == (8, "")


def test_error_that_was_seen_only_later_is_not_claimed_for_the_moment():
    """A suspension after the moment looks like clocks that were behind from the start."""
    log = DatedLog()
    wait(log, 2)
    log.true_ms += 8 * HOUR_MS
    wait(log, 1)
    index, remark = at(log, 1.5)
    assert index == 3
    assert "8.0 h behind the clock of the archiving node at index 5. If that was so at" in remark


def test_wrong_date_neither_empties_the_archive_nor_lets_it_grow_for_ever():
    log = after_wrong_boot()
    assert remove_old(archive_of(log, {3, 4, 7}), keep_ms=5 * HOUR_MS) is None
    log.clock_error_ms = 0
    log.correct()
    wait(log, 6)
    archive = archive_of(log, {3, 4, 7, 9, 14})
    remove_old(archive, keep_ms=5 * HOUR_MS)
    assert [each.last for each in archive.snapshots()] == [9, 14]


def test_correction_in_a_gap_is_noticed():
    log = DatedLog(clock_error_ms=2 * HOUR_MS)
    wait(log, 3)
    log.clock_error_ms = 0
    log.correct()
    wait(log, 3)
    with pytest.raises(NoSuchPointInTimeError, match="twice"):
        at(log, 4.5, snapshots={7}, lost={6})


@pytest.mark.long
@given(
    steps=st.lists(st.sampled_from(["wait", "wait", "outage", "correct", -3, 0, 3]), max_size=12),
    snapshots=st.sets(st.integers(1, 14), max_size=4),
    hours=st.integers(0, 12),
)
def test_another_state_is_never_given_in_silence(steps, snapshots, hours):
    """The clocks are right at both ends, and corrections use right ones."""
    log, true_dates = DatedLog(), [START_MS, START_MS]
    for step in [*steps, 0, "wait"]:
        if step == "correct":
            log.clock_error_ms = 0
            log.correct()
        elif isinstance(step, int):
            log.clock_error_ms = step * HOUR_MS
            continue
        else:
            getattr(log, step)(HOUR_MS)
        true_dates.append(log.true_ms)
    try:
        index, remarks = at(log, hours + 0.5, snapshots=snapshots)
    except NoSuchPointInTimeError:
        return
    assert remarks or index == sum(each <= START_MS + hours * HOUR_MS for each in true_dates)
