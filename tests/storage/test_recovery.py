"""What recovery refuses, and logs without their first segments.

All frames are valid here; the records in them may not be.
"""

import pytest
from tests.storage.logs import SEGMENT_SIZE, entry, new_log, reopen, save, write

from quorate.codec.log import LogRecord, SegmentHeader, StartRecord, WriteRecord, encode_record
from quorate.raft.configuration import NodeId
from quorate.raft.snapshot import LogStart
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import Disk
from quorate.storage.errors import (
    CorruptionError,
    UnsupportedFormatError,
)
from quorate.storage.frames import encode_frame, frame_offset
from quorate.storage.recovery import LogContents
from quorate.storage.segments import (
    FORMAT_VERSION,
    SPARE,
    markers,
    segment_name,
    segment_numbers,
)


def put_segment(disk: Disk, number: int, *records: LogRecord, first_sequence: int = 1) -> None:
    """Makes a segment file with any records."""
    file = disk.create(segment_name(number))
    file.preallocate(SEGMENT_SIZE)
    end = 0
    for sequence, record in enumerate(records, start=first_sequence):
        offset = frame_offset(end)
        frame = encode_frame(encode_record(record), sequence=sequence, offset=offset)
        file.write_at(offset, frame)
        end = offset + len(frame)
    file.close()


def header(
    term: int = 0,
    voted_for: int | None = None,
    *,
    version: int = FORMAT_VERSION,
    start: tuple[int, int] = (0, 0),
    last_index: int = 0,
) -> SegmentHeader:
    vote = None if voted_for is None else NodeId(voted_for)
    return SegmentHeader(version, term, vote, LogStart(*start), last_index)


def moved(start: tuple[int, int], last_index: int) -> StartRecord:
    """A record that moves the start of the log."""
    return StartRecord(LogStart(*start), last_index, WriteRecord(2, None, ()))


def refused(disk: Disk) -> CorruptionError:
    with pytest.raises(CorruptionError) as info:
        reopen(disk)
    return info.value


def test_missing_log_is_refused():
    error = refused(MemoryDisk())
    assert (error.file, error.offset) == (segment_name(1), 0)


@pytest.mark.parametrize("missing", [1, 2])
def test_missing_segment_is_refused(missing):
    disk = MemoryDisk()
    log = new_log(disk)
    save(log, *(write(1, entry(index, 1, bytes(300))) for index in range(1, 10)))
    disk.remove(segment_name(missing))
    error = refused(disk)
    assert (error.file, error.offset) == (segment_name(missing), 0)
    assert "missing" in error.reason


def log_of_several_segments() -> tuple[MemoryDisk, str]:
    """Returns the disk, and the name of its last segment."""
    disk = MemoryDisk()
    save(new_log(disk), *(write(1, entry(index, 1, bytes(300))) for index in range(1, 10)))
    return disk, segment_name(segment_numbers(disk)[-1])


@pytest.mark.parametrize("loss", ["removed", "emptied"])
def test_lost_last_segment_is_refused_until_the_marker_is_removed(loss):
    """The node started with a shorter log, and had forgotten writes that it had acknowledged."""
    disk, last = log_of_several_segments()
    disk.remove(last)
    if loss == "emptied":
        disk.create(last).close()
    (marker,) = markers(disk)
    error = refused(disk)
    assert error.file == last
    assert f"remove {marker}" in error.reason
    disk.remove(marker)
    reopen(disk)


@pytest.mark.parametrize("left", [None, "last-segment-2"])
def test_marker_catches_up_after_a_release_that_ignores_it(left):
    disk, last = log_of_several_segments()
    disk.remove(*markers(disk))
    if left:
        disk.create(left).close()
    assert len(reopen(disk)[1].entries) == 9
    disk.remove(last)
    assert refused(disk).file == last


def test_new_log_ignores_the_marker_of_a_deleted_one():
    disk, _ = log_of_several_segments()
    for number in segment_numbers(disk):
        disk.remove(segment_name(number))
    new_log(disk)
    assert not markers(disk)


def test_blank_segment_is_refused():
    disk = MemoryDisk()
    disk.create(segment_name(1)).preallocate(SEGMENT_SIZE)
    assert refused(disk).reason == "the segment has no header"


def test_segment_of_another_log_is_refused():
    disk = MemoryDisk()
    put_segment(disk, 1, header(), WriteRecord(1, None, ()))
    put_segment(disk, 2, header(1), first_sequence=9)
    error = refused(disk)
    assert error.file == segment_name(1)
    assert error.reason == f"frame 3 should be here, but {segment_name(2)} begins with 9"


@pytest.mark.parametrize(
    ("records", "reason"),
    [
        ([WriteRecord(0, None, ())], "a segment begins with its header"),
        ([header(), header()], "a segment begins with its header"),
        ([header(), WriteRecord(2, None, ()), WriteRecord(1, None, ())], "goes back from 2 to 1"),
        ([header(5), WriteRecord(4, None, ())], "goes back from 5 to 4"),
        ([header(), WriteRecord(1, None, (entry(2, 1),))], "entry 2 cannot follow entry 0"),
        ([header(), WriteRecord(1, None, (entry(0, 1),))], "entry 0 cannot follow entry 0"),
        (
            [header(), WriteRecord(1, None, (entry(1, 1), entry(3, 1)))],
            "entry 3 stands where entry 2 should be",
        ),
        (
            [header(), WriteRecord(3, None, (entry(1, 2), entry(2, 1)))],
            "the term of entry 2 is 1, after one of term 2",
        ),
        (
            [
                header(),
                WriteRecord(3, None, (entry(1, 2),)),
                WriteRecord(3, None, (entry(2, 1),)),
            ],
            "the term of entry 2 is 1, after one of term 2",
        ),
        (
            [header(), WriteRecord(1, None, (entry(1, 2),))],
            "an entry of term 2 was written in term 1",
        ),
        (
            [header(), moved((5, 1), 5), moved((4, 1), 4)],
            "the beginning of the log goes back from entry 5 to 4",
        ),
        (
            [header(), moved((5, 1), 5), moved((5, 2), 5)],
            "entry 5 had term 1 and now has 2",
        ),
        (
            [header(), moved((5, 3), 5)],
            "the log begins after an entry of term 3 in term 2",
        ),
        (
            [header(), WriteRecord(1, None, (entry(1, 1), entry(2, 1))), moved((1, 1), 1)],
            "the log cannot end with entry 1 when it begins later",
        ),
        (
            [header(), WriteRecord(1, None, (entry(1, 1), entry(2, 1))), moved((1, 2), 2)],
            "the log cannot end with entry 2 when it begins later",
        ),
        (
            [header(), WriteRecord(1, None, (entry(1, 1), entry(2, 1))), moved((9, 1), 2)],
            "the log cannot end with entry 2 when it begins later",
        ),
        (
            [header(last_index=9), moved((4, 1), 7)],
            "the log cannot end with entry 7 when it begins later",
        ),
        (
            [header(), moved((5, 1), 5), WriteRecord(2, None, (entry(5, 2),))],
            "entry 5 cannot follow entry 5",
        ),
        (
            [header(), StartRecord(LogStart(5, 2), 5, WriteRecord(2, None, (entry(6, 1),)))],
            "the term of entry 6 is 1, after one of term 2",
        ),
    ],
)
def test_contradicting_records_are_refused(records, reason):
    disk = MemoryDisk()
    put_segment(disk, 1, *records)
    error = refused(disk)
    assert error.file == segment_name(1)
    assert reason in error.reason


@pytest.mark.parametrize(
    "second",
    [
        header(2),
        header(2, start=(2, 1), last_index=3),
        header(2, start=(1, 2), last_index=3),
        header(2, start=(1, 1), last_index=4),
    ],
)
def test_header_with_other_indices_is_refused(second):
    disk = MemoryDisk()
    grown = WriteRecord(1, None, (entry(1, 1), entry(2, 1), entry(3, 1)))
    put_segment(disk, 1, header(), grown, moved((1, 1), 3))
    put_segment(disk, 2, second, first_sequence=4)
    assert "does not repeat where the log begins and ends" in refused(disk).reason


def test_header_with_another_vote_is_refused():
    disk = MemoryDisk()
    put_segment(disk, 1, header(), WriteRecord(1, NodeId(2), ()))
    put_segment(disk, 2, header(1, voted_for=3), first_sequence=3)
    assert "does not repeat term and vote" in refused(disk).reason


def test_undecodable_record_is_refused():
    disk = MemoryDisk()
    put_segment(disk, 1, header())
    offset = frame_offset(len(encode_frame(encode_record(header()), sequence=1, offset=0)))
    frame = encode_frame(b"\xff\xff", sequence=2, offset=offset)
    disk.open(segment_name(1)).write_at(offset, frame)
    error = refused(disk)
    assert error.offset == offset
    assert "not a log record" in error.reason


def test_other_format_is_refused():
    disk = MemoryDisk()
    put_segment(disk, 1, header(version=99))
    with pytest.raises(UnsupportedFormatError, match="has format version 99"):
        reopen(disk)


def test_text_of_a_corruption_error():
    text = str(CorruptionError("/data/1.wal", 4711, "something is wrong"))
    assert text.startswith("/data/1.wal is damaged at byte 4711: something is wrong.")
    assert "quorate member rejoin" in text


def test_refused_log_is_left_untouched():
    disk = MemoryDisk()
    put_segment(disk, 1, header(), WriteRecord(2, None, ()), WriteRecord(1, None, ()))
    disk.create(SPARE)
    disk.stop_after(0)  # any change would raise
    refused(disk)


# A log without its first segments.


def test_removed_entries_before_the_start():
    disk = MemoryDisk()
    put_segment(disk, 7, header(2, last_index=9), moved((9, 1), 9), first_sequence=50)
    assert reopen(disk)[1] == LogContents(2, None, LogStart(9, 1))


def test_removed_entries_are_overwritten():
    disk = MemoryDisk()
    overwritten = WriteRecord(3, None, (entry(5, 3),))
    put_segment(disk, 7, header(2, start=(4, 1), last_index=9), overwritten, first_sequence=50)
    log, contents = reopen(disk)
    assert contents == LogContents(3, None, LogStart(4, 1), (entry(5, 3),))
    save(log, write(3, entry(6, 3)))
    assert reopen(disk)[1].entries == (entry(5, 3), entry(6, 3))


def test_removed_entries_before_two_starts():
    disk = MemoryDisk()
    put_segment(
        disk,
        7,
        header(2, last_index=9),
        WriteRecord(2, None, (entry(8, 2), entry(9, 2), entry(10, 2))),
        moved((4, 1), 10),
        moved((7, 1), 10),
        first_sequence=50,
    )
    log, contents = reopen(disk)
    assert contents.start == LogStart(7, 1)
    assert contents.entries == (entry(8, 2), entry(9, 2), entry(10, 2))
    model = new_log(MemoryDisk())
    save(model, write(2, *contents.entries, start=(7, 1)))
    assert log.raft_state_bytes == model.raft_state_bytes


@pytest.mark.parametrize(
    "records",
    [
        [header(2, last_index=9)],
        [header(2, last_index=9), WriteRecord(2, None, (entry(10, 2),))],
        [header(2, last_index=9), moved((8, 1), 9)],
        [header(2, last_index=9), WriteRecord(2, None, (entry(5, 2),)), moved((3, 1), 5)],
    ],
)
def test_live_entries_in_removed_segments(records):
    disk = MemoryDisk()
    put_segment(disk, 7, *records, first_sequence=50)
    error = refused(disk)
    assert (error.file, error.offset) == (segment_name(6), 0)
    assert "are lost" in error.reason
