"""Reads the write-ahead log's segment files, and reconstructs the entries, term and vote.

This module never writes. A log that cannot be trusted is left untouched. The result describes any
repairs that are needed, and `wal` makes them.

In addition to checking each frame (`frames`), this module checks that

- frames are numbered without a gap, and only the log's last frame is incomplete;
- each record is consistent with the records before it;
- no segment with a live entry is missing. Segments that are no longer needed are removed oldest
  first, but any of them may reappear after a crash. So segments before a gap in the numbering count
  as removed;
- the log reaches the segment that its marker names (`segments`).

The first segment found may therefore not be the first one written. Its header records how far the
log reached at that point, but not the entries. That is acceptable if, by the end of the log, all
those entries are overwritten or lie before the log's start.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from quorate.codec.errors import DecodeError
from quorate.codec.log import LogRecord, SegmentHeader, StartRecord, WriteRecord, decode_record
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.snapshot import LogStart
from quorate.storage.disk import SECTOR_SIZE, Disk, read_file
from quorate.storage.errors import CorruptionError, UnsupportedFormatError
from quorate.storage.frames import Damage, FrameScan, TornTail, scan_frames
from quorate.storage.live_log import LiveLog
from quorate.storage.records import Frame
from quorate.storage.segments import FORMAT_VERSION, markers, segment_name, segment_numbers


@dataclass(frozen=True, slots=True)
class LogContents:
    """What a log holds, apart from snapshots.

    Attributes:
        term: the current term.
        voted_for: the vote in that term.
        start: the entry after which the log begins.
        entries: consecutive entries, from the one after `start` on.
    """

    term: int
    voted_for: NodeId | None
    start: LogStart
    entries: tuple[Entry, ...] = ()

    def holds(self, end: LogStart) -> bool:
        """Whether this entry is in the log, or is the one after which the log begins."""
        position = end.index - self.start.index - 1
        if position == -1:
            return end == self.start
        return 0 <= position < len(self.entries) and self.entries[position].term == end.term


@dataclass(frozen=True, slots=True)
class RecoveredLog:
    """A log as found on the disk.

    Attributes:
        contents: what it holds once it is repaired.
        live: the live log after its last record.
        last_segment: the number of the segment in which the log ends.
        last_frame: the last valid frame in that segment.
        torn_at: where in that segment a torn tail begins, which must be truncated; None if there
            is none.
        headless_segment: the number of the next segment if that file ends inside its own header:
            it holds nothing and has to be removed. None if there is no such file.
    """

    contents: LogContents
    live: LiveLog
    last_segment: int
    last_frame: Frame
    torn_at: int | None
    headless_segment: int | None


def recover_log(disk: Disk) -> RecoveredLog:
    """Reads the log.

    Raises:
        CorruptionError: the log is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    numbers = _without_gap(segment_numbers(disk) or [1])
    last: _ScannedSegment | None = None
    replay: _Replay | None = None
    for segment in _scan_segments(disk, numbers):
        _check_sequence(last, segment)
        replay = _replay_segment(replay, segment)
        last = segment
    assert last is not None, "there is at least one segment"
    assert replay is not None
    for marker, number in markers(disk).items():
        if number > last.number:
            raise CorruptionError(
                disk.location(segment_name(number)),
                0,
                "this segment, the end of the log, is missing or empty (only if no other node has "
                f"the data, remove {disk.location(marker)} to continue without it)",
            )
    if replay.missing is not None:
        location = disk.location(segment_name(numbers[0] - 1))
        raise CorruptionError(
            location, 0, f"this segment of the log is missing; {replay.missing} are lost"
        )
    tail = last.scan.tail
    return RecoveredLog(
        contents=replay.contents,
        live=replay.live,
        last_segment=last.number,
        last_frame=last.scan.frames[-1],
        torn_at=tail.offset if isinstance(tail, TornTail) else None,
        headless_segment=numbers[-1] if numbers[-1] != last.number else None,
    )


# ---------------------------------------------------------------------- files and frames


class _ScannedSegment(NamedTuple):
    number: int
    location: str
    scan: FrameScan


def _scan_segments(disk: Disk, numbers: list[int]) -> Iterator[_ScannedSegment]:
    """Reads the segments one by one. Skips the last segment if its header is incomplete."""
    for number in numbers:
        data = _read(disk, number)
        is_last = number == numbers[-1]
        if is_last and number != numbers[0] and _is_headless(data):
            return
        segment = _ScannedSegment(number, disk.location(segment_name(number)), scan_frames(data))
        del data  # the frames are copies, and the entries will be too
        _check_tail(segment, is_last=is_last)
        yield segment


def _without_gap(numbers: list[int]) -> list[int]:
    """Returns the trailing run of consecutive numbers."""
    first = len(numbers) - 1
    while first > 0 and numbers[first - 1] == numbers[first] - 1:
        first -= 1
    return numbers[first:]


def _read(disk: Disk, number: int) -> bytes:
    name = segment_name(number)
    if name not in disk.names():
        raise CorruptionError(disk.location(name), 0, "this segment of the log is missing")
    return read_file(disk, name)


def _is_headless(data: bytes) -> bool:
    """Whether the file ends inside its first frame, which is the segment's header."""
    if len(data) >= SECTOR_SIZE:
        return False
    scan = scan_frames(data)
    return not scan.frames and not isinstance(scan.tail, Damage)


def _check_tail(segment: _ScannedSegment, *, is_last: bool) -> None:
    """Raises `CorruptionError` if a crash cannot explain what follows a segment's valid frames."""
    frames, tail = segment.scan.frames, segment.scan.tail
    if isinstance(tail, Damage):
        raise CorruptionError(segment.location, tail.offset, tail.reason)
    if not frames:
        raise CorruptionError(segment.location, tail.offset, "the segment has no header")
    if isinstance(tail, TornTail) and not is_last:
        raise CorruptionError(
            segment.location, tail.offset, "a frame is incomplete, though a later segment exists"
        )


def _check_sequence(last: _ScannedSegment | None, segment: _ScannedSegment) -> None:
    """Checks that the numbers of the frames continue from the segment before."""
    found = segment.scan.frames[0].sequence
    if last is not None:
        expected = last.scan.frames[-1].sequence + 1
        location, offset = last.location, last.scan.tail.offset
    else:
        expected = 1 if segment.number == 1 else found
        location, offset = segment.location, 0
    if found != expected:
        raise CorruptionError(
            location,
            offset,
            f"frame {expected} should be here, but {segment.location} begins with {found}",
        )


def _decode(frame: Frame, location: str) -> LogRecord:
    try:
        record = decode_record(frame.contents)
    except DecodeError as error:
        raise CorruptionError(location, frame.offset, str(error)) from error
    if isinstance(record, SegmentHeader) and record.format_version != FORMAT_VERSION:
        raise UnsupportedFormatError(
            location, found=record.format_version, supported=FORMAT_VERSION
        )
    return record


# ---------------------------------------------------------------------- records


class _Replay:
    """The log after the records applied so far."""

    def __init__(self, header: SegmentHeader) -> None:
        self.live = LiveLog(header)
        # The last entries of the log. The ones before them were in removed segments.
        self._entries: list[Entry] = []

    @property
    def contents(self) -> LogContents:
        live = self.live
        return LogContents(live.term, live.voted_for, live.start, tuple(self._entries))

    @property
    def missing(self) -> str | None:
        """Describes the live entries that were in removed segments; None if there are none."""
        first, last = self.live.start.index + 1, self.live.last_index - len(self._entries)
        return f"entries {first} to {last}" if first <= last else None

    def apply(self, record: WriteRecord | StartRecord, encoded_size: int, segment: int) -> None:
        """Applies a record that does not contradict the ones before it."""
        write = record.write if isinstance(record, StartRecord) else record
        if write.entries:
            # The entries replace everything from the first one's index on.
            first_index = self.live.last_index - len(self._entries) + 1
            if write.entries[0].index <= self.live.last_index:
                del self._entries[max(0, write.entries[0].index - first_index) :]
            self._entries.extend(write.entries)
        self.live.apply(record, encoded_size, segment=segment)
        live_count = self.live.last_index - self.live.start.index
        if len(self._entries) > live_count:
            del self._entries[: len(self._entries) - live_count]


def _replay_segment(replay: _Replay | None, segment: _ScannedSegment) -> _Replay:
    """Applies the records of a segment; the first segment's header begins the replay."""
    location, frames = segment.location, segment.scan.frames
    for frame in frames:
        record = _decode(frame, location)
        if isinstance(record, SegmentHeader) != (frame is frames[0]):
            raise CorruptionError(
                location, frame.offset, "a segment begins with its header, and has only one"
            )
        if replay is None:
            assert isinstance(record, SegmentHeader)
            replay = _Replay(record)
            continue
        contradiction = _contradiction(replay.live, record)
        if contradiction is not None:
            raise CorruptionError(location, frame.offset, contradiction)
        if not isinstance(record, SegmentHeader):
            replay.apply(record, len(frame.contents), segment.number)
    assert replay is not None, "a segment has frames"
    return replay


def _contradiction(live: LiveLog, record: LogRecord) -> str | None:
    """Why this record cannot follow the ones before it; None if it can."""
    match record:
        case SegmentHeader():
            if (record.term, record.voted_for) != (live.term, live.voted_for):
                return "the segment's header does not repeat term and vote of the one before it"
            if (record.start, record.last_index) != (live.start, live.last_index):
                return "the segment's header does not repeat where the log begins and ends"
            return None
        case StartRecord(start, last_index, write):
            return _contradiction_of_start(live, record) or _contradiction_of_write(
                live, write, start, last_index
            )
        case WriteRecord():
            return _contradiction_of_write(live, record, live.start, live.last_index)


def _contradiction_of_start(live: LiveLog, record: StartRecord) -> str | None:
    old, new = live.start, record.start
    if new.index < old.index:
        return f"the beginning of the log goes back from entry {old.index} to {new.index}"
    if new.term > record.write.term:
        return f"the log begins after an entry of term {new.term} in term {record.write.term}"
    if new.index == old.index and new.term != old.term:
        return f"entry {old.index} had term {old.term} and now has {new.term}"
    if new.index > live.last_index or live.term_at(new.index) is not None:
        expected = {live.last_index_after(new)}
    else:  # the entry was in a removed segment, so it may have had this term or another one
        expected = {new.index, live.last_index}
    if record.last_index not in expected:
        return f"the log cannot end with entry {record.last_index} when it begins later"
    return None


def _contradiction_of_write(
    live: LiveLog, record: WriteRecord, start: LogStart, last_index: int
) -> str | None:
    """Like `_contradiction`, for a write to the log after `start` that ends at `last_index`."""
    if record.term < live.term:
        return f"the term goes back from {live.term} to {record.term}"
    if not record.entries:
        return None
    first = record.entries[0].index
    if not start.index < first <= last_index + 1:
        return f"entry {first} cannot follow entry {last_index}"
    term = None if first - 1 == start.index else live.term_at(first - 1)
    term = start.term if term is None else term
    for index, entry in enumerate(record.entries, first):
        if entry.index != index:
            return f"entry {entry.index} stands where entry {index} should be"
        if entry.term < term:
            return f"the term of entry {index} is {entry.term}, after one of term {term}"
        term = entry.term
    if term > record.term:
        return f"an entry of term {term} was written in term {record.term}"
    return None
