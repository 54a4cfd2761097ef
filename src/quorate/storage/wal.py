"""The write-ahead log. Each Raft write becomes one frame, made durable by one fsync.

The caller alternates `append` and `sync`, one call at a time, optionally in a separate thread. So
at most one frame is not yet durable. The rule for torn tails in `frames` relies on that.

After the first disk error, every later call raises the same error and nothing is retried. The node
must stop, and its next start continues from whatever the disk holds.

A write may advance the start of the log. Once that write is durable, segments without a live entry
can be removed, because each later segment's header repeats the rest of their state.
"""

from typing import Final

from quorate.codec.large import encode_record_parts, has_large_entry
from quorate.codec.log import SegmentHeader, StartRecord, WriteRecord, encode_record
from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import LogStart
from quorate.storage.disk import SECTOR_SIZE, Disk, File
from quorate.storage.errors import DiskFullError, IdentityError, StorageError
from quorate.storage.frames import encode_frame
from quorate.storage.recovery import LogContents, RecoveredLog, recover_log
from quorate.storage.segments import (
    DEFAULT_SEGMENT_SIZE,
    FORMAT_VERSION,
    FRESH,
    SPARE,
    Segment,
    begin_segment,
    mark_last_segment,
    markers,
    preallocate,
    remove_unfinished,
    segment_name,
    segment_numbers,
    size_for,
)

_BEGINNING: Final = LogStart(index=0, term=0)
_FIRST_HEADER: Final = SegmentHeader(FORMAT_VERSION, 0, None, _BEGINNING, _BEGINNING.index)


def empty_segment() -> bytes:
    """Returns the content of the first segment of an empty log, with little room after it."""
    frame = encode_frame(encode_record(_FIRST_HEADER), sequence=1, offset=0)
    return frame.ljust(SECTOR_SIZE, b"\0")


class WriteAheadLog:
    """An open log. `create` writes an empty log, and `open` prepares a recovered log for writes."""

    def __init__(
        self, disk: Disk, log: RecoveredLog, active: Segment, *, segment_size: int
    ) -> None:
        self._disk = disk
        self._segment_size = segment_size
        self._active = active
        self._spare: File | None = None
        self._sequence = log.last_frame.sequence + 1
        self._live = log.live
        self._has_unsynced = False
        self._failure: StorageError | None = None
        # Segments before `_first_live_segment` were dead at the last sync; those before
        # `_first_segment` are removed.
        self._first_live_segment = self._live.first_segment or active.number
        self._first_segment = 1

    @classmethod
    def create(cls, disk: Disk, *, segment_size: int = DEFAULT_SEGMENT_SIZE) -> None:
        """Makes an empty log, durably. Reuses whatever an interrupted attempt left.

        Raises:
            IdentityError: the directory holds a log that is not empty.
        """
        remove_unfinished(disk)
        if segment_numbers(disk):
            if recover_log(disk).contents != LogContents(0, None, _BEGINNING):
                raise IdentityError(
                    f"{disk.location('')} holds the log of a node: it will not be overwritten. "
                    "Give the new node an empty directory"
                )
            disk.sync_directory()
            return
        for name in markers(disk):  # of a log that was deleted
            disk.remove(name)
            disk.sync_directory()
        file = preallocate(disk, FRESH, segment_size)
        begin_segment(disk, FRESH, file, number=1, header=_FIRST_HEADER, sequence=1).close()

    @classmethod
    def open(
        cls, disk: Disk, log: RecoveredLog, *, segment_size: int = DEFAULT_SEGMENT_SIZE
    ) -> WriteAheadLog:
        """Makes a log that `recover_log` read durable and ready for the next write.

        Dead segments may be left; see `has_dead_segments`.

        Args:
            disk: the directory.
            log: what was read from it; `log.live` belongs to the new object from now on.
            segment_size: the size of each new segment.
        """
        return cls(disk, log, _make_durable(disk, log), segment_size=segment_size)

    @property
    def raft_state_bytes(self) -> int:
        """Bytes of the newest term and vote and of all live entries; see `live_log`."""
        return self._live.raft_state_bytes

    @property
    def live_segments(self) -> range:
        """The numbers of the segments that were still needed at the last `sync`."""
        return range(self._first_live_segment, self._active.number + 1)

    def append(self, write: LogWrite) -> None:
        """Writes one frame, which is durable after the next `sync`.

        If the frame does not fit into the segment, begins a new one and syncs its header.
        """
        self._raise_failure()
        assert not self._has_unsynced, "at most one frame is unsynced"
        assert write.term >= self._live.term, "the term never goes back"
        record = self._record_of(write)
        large = encode_record_parts(record) if has_large_entry(write.entries) else None
        contents = encode_record(record) if large is None else b""
        length = len(contents) if large is None else sum(map(len, large))
        self._has_unsynced = True
        try:
            if not self._active.has_room_for(length):
                self._begin_next_segment(length)
            if large is None:
                self._active.append(contents, self._sequence)
            else:
                self._active.append_large(large, self._sequence)
        except StorageError as error:
            self._failure = error
            raise
        self._sequence += 1
        self._live.apply(record, length, segment=self._active.number)

    def sync(self) -> None:
        """Makes the appended frame durable."""
        self._raise_failure()
        try:
            self._active.sync()
        except StorageError as error:
            self._failure = error
            raise
        self._has_unsynced = False
        self._first_live_segment = self._live.first_segment or self._active.number

    @property
    def needs_next_segment(self) -> bool:
        """Whether `prepare_next_segment` has something to do."""
        return self._spare is None and self._active.is_half_full

    def prepare_next_segment(self) -> DiskFullError | None:
        """Preallocates a segment, so that no write has to wait for that. Optional.

        One thread at a time may do this while another one appends and syncs.

        Returns:
            The error if there is no space for it: a reason for a warning, since the node can
            continue until it needs the segment.
        """
        self._raise_failure()
        if self._spare is None:
            try:
                self._spare = preallocate(
                    self._disk, SPARE, self._segment_size, is_lazy=self._active.has_large_frames
                )
            except DiskFullError as full:
                return full
            except StorageError as error:
                self._failure = error
                raise
        return None

    @property
    def has_dead_segments(self) -> bool:
        """Whether `remove_dead_segments` has something to do."""
        return self._first_segment < self._first_live_segment

    def remove_dead_segments(self) -> None:
        """Removes the segments that held no live entry at the last sync.

        The thread that calls `prepare_next_segment` may call this, while another one appends and
        syncs.
        """
        self._raise_failure()
        first_live = self._first_live_segment
        try:
            for number in segment_numbers(self._disk):
                if number < first_live:
                    self._disk.remove(segment_name(number))
        except StorageError as error:
            self._failure = error
            raise
        self._first_segment = first_live

    def close(self) -> None:
        """Closes the files without an fsync."""
        self._active.close()
        if self._spare is not None:
            self._spare.close()

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _record_of(self, write: LogWrite) -> WriteRecord | StartRecord:
        """Builds the record for a write, and asserts that `recovery` would accept it."""
        entries = write.entries
        record = WriteRecord(write.term, write.voted_for, entries)
        start, last_index = self._live.start, self._live.last_index
        if write.start is not None:
            assert write.start.index > start.index or write.start == start, "it never goes back"
            assert write.start.term <= write.term, "it is of no later term"
            start, last_index = write.start, self._live.last_index_after(write.start)
        if entries:
            assert start.index < entries[0].index <= last_index + 1, "the log has no gap"
        return record if write.start is None else StartRecord(start, last_index, record)

    def _begin_next_segment(self, length: int) -> None:
        """Switches to a new segment with room for a frame with contents of `length` bytes."""
        header = self._live.header()
        size = self._segment_size
        if size_for(header, length) > size:
            # Let the file grow: zeroing it first would take longer than writing the metadata.
            size = size_for(header, 0)
        spare = self._spare
        if spare is not None and spare.size >= size:
            name, file = SPARE, spare
        else:
            is_lazy = self._active.has_large_frames
            name, file = FRESH, preallocate(self._disk, FRESH, size, is_lazy=is_lazy)
        number = self._active.number + 1
        segment = begin_segment(
            self._disk, name, file, number=number, header=header, sequence=self._sequence
        )
        if file is spare:
            # Only now is the name SPARE free for a thread that prepares the next one.
            self._spare = None
        self._sequence += 1
        self._active.close()
        self._active = segment


def _make_durable(disk: Disk, log: RecoveredLog) -> Segment:
    """Makes what was recovered, and nothing else, the durable content of the disk."""
    remove_unfinished(disk)
    if log.headless_segment is not None:
        disk.remove(segment_name(log.headless_segment))
    file = disk.open(segment_name(log.last_segment))
    if log.torn_at is not None:
        # The truncation is durable before anything is appended, and the file is never extended
        # again, so the torn bytes cannot come back. The next frame goes to a new segment.
        file.truncate(log.torn_at)
    # The last frame may not be durable: either the process was killed before the fsync, or the
    # fsync failed, after which Linux treats the pages as clean. So write the frame again.
    frame = log.last_frame
    file.write_at(
        frame.offset, encode_frame(frame.contents, sequence=frame.sequence, offset=frame.offset)
    )
    file.sync()
    disk.sync_directory()
    mark_last_segment(disk, log.last_segment)
    return Segment(log.last_segment, file, frame.end)
