"""Names, creates and appends to the segment files of the write-ahead log.

A segment is preallocated and zeroed, so that an fsync of the log writes no metadata. Such an fsync
takes about half as long as one on a growing file. A segment gets its final name only after its
first frame, the `SegmentHeader`, is durable, so a crash never leaves a segment without a header.
Until then the file has a temporary name: `SPARE` if it was preallocated ahead of time, or `FRESH`
if it is created on demand because there was no spare. Both files are deleted at startup.

A log that has lost its last segment looks like a shorter log. So the name of an empty file, the
*marker*, records the number of that segment. The marker moves after the segment's name is durable,
and before a write goes into the segment. It may lag behind after a crash, or after release 0.7.0
has run, which ignores it. But it is never ahead, unless a segment was lost.

This module does not know what a log holds; `wal` and `recovery` do.
"""

import re
from typing import Final

from quorate.codec.large import Parts
from quorate.codec.log import SegmentHeader, encode_record
from quorate.storage.disk import Disk, File
from quorate.storage.errors import DiskFullError
from quorate.storage.frames import HEADER_SIZE, encode_frame, encode_large_frame, frame_offset

FORMAT_VERSION = 2
"""The version of the log's format, in each segment's header."""
DEFAULT_SEGMENT_SIZE: Final = 16 * 1024 * 1024
"""The default segment size. A larger frame gets its own segment, which grows to fit."""
MIN_SEGMENT_SIZE: Final = 1024 * 1024
"""The minimum segment size, however short the log is kept. Each segment costs several fsyncs."""
LARGE_FRAME_BYTES: Final = 256 * 1024
"""Above this average frame size, zeroing a segment first costs more than it saves in fsyncs."""

SPARE: Final = "wal.spare"
FRESH: Final = "wal.fresh"

_NAME: Final = re.compile(r"(\d{10})\.wal")
_MARKER: Final = re.compile(r"last-segment-(\d+)")


def segment_name(number: int) -> str:
    """The name of the segment file with this number; the first one has number 1."""
    return str(number).zfill(10) + ".wal"


def segment_numbers(disk: Disk) -> list[int]:
    """The numbers of all segments on the disk, ascending."""
    matches = map(_NAME.fullmatch, disk.names())
    return sorted(int(match[1]) for match in matches if match)


def markers(disk: Disk) -> dict[str, int]:
    """Returns the segment number of each marker by name. Only a careless copy has several."""
    return {match[0]: int(match[1]) for match in map(_MARKER.fullmatch, disk.names()) if match}


def mark_last_segment(disk: Disk, number: int) -> None:
    """Durably records that the log reaches this segment. The first segment needs no marker."""
    found, name = markers(disk), f"last-segment-{number}"
    if number == 1 or name in found:
        return
    if found:
        disk.rename(min(found), name)  # unlike a new file, this needs no space
    else:
        disk.create(name).close()
    disk.sync_directory()


def segment_size_for(max_log_bytes: int) -> int:
    """Returns the segment size for a log that is compacted at `max_log_bytes` of entries.

    The files take up to three segments more than the live entries: the dead part of the oldest
    segment, the blank part of the newest, and the spare. So a segment is a quarter of the limit.
    """
    return max(MIN_SEGMENT_SIZE, min(DEFAULT_SEGMENT_SIZE, max_log_bytes // 4))


def remove_unfinished(disk: Disk) -> None:
    """Removes segments that a crash left unfinished."""
    for name in sorted({SPARE, FRESH}.intersection(disk.names())):
        disk.remove(name)


def preallocate(disk: Disk, name: str, size: int, *, is_lazy: bool = False) -> File:
    """Makes a blank segment of `size` bytes under an unfinished name; see `File.preallocate`.

    Raises:
        DiskFullError: there is no space; the file is removed again.
    """
    file = disk.create(name)
    try:
        file.preallocate(size, is_lazy=is_lazy)
        file.sync()  # some file systems report only here that there is no space
    except DiskFullError:
        file.close()
        disk.remove(name)
        raise
    return file


class Segment:
    """A segment that frames are appended to.

    Args:
        number: the segment's number.
        file: the open file.
        end: where its last frame ends.
    """

    def __init__(self, number: int, file: File, end: int) -> None:
        self.number = number
        self._file = file
        self._end = end
        self._capacity = file.size
        self._opened_at = end
        self._frames = 0  # appended since the segment was opened

    @property
    def has_large_frames(self) -> bool:
        """Whether the next segment should be preallocated without writing its zeros."""
        return self._end - self._opened_at > self._frames * LARGE_FRAME_BYTES

    @property
    def is_half_full(self) -> bool:
        """Whether it is time to preallocate the next segment."""
        return self._end > self._capacity // 2

    def has_room_for(self, length: int) -> bool:
        """Whether a frame with contents of `length` bytes fits."""
        return frame_offset(self._end) + HEADER_SIZE + length <= self._capacity

    def append(self, contents: bytes, sequence: int) -> None:
        """Writes one frame after the last one."""
        offset = frame_offset(self._end)
        frame = encode_frame(contents, sequence=sequence, offset=offset)
        self._file.write_at(offset, frame)
        self._end = offset + len(frame)
        self._frames += 1

    def append_large(self, contents: Parts, sequence: int) -> None:
        """Writes one frame whose contents are in three parts, of which the middle one is large."""
        offset = frame_offset(self._end)
        for part in encode_large_frame(*contents, sequence=sequence, offset=offset):
            self._file.write_at(offset, part)
            offset += len(part)
        self._end = offset
        self._frames += 1

    def sync(self) -> None:
        """Makes the appended frames durable."""
        self._file.sync()

    def close(self) -> None:
        """Closes the file."""
        self._file.close()


def size_for(header: SegmentHeader, length: int) -> int:
    """The size of a segment that holds its header and one frame with contents of `length` bytes."""
    return frame_offset(HEADER_SIZE + len(encode_record(header))) + HEADER_SIZE + length


def begin_segment(
    disk: Disk, name: str, file: File, *, number: int, header: SegmentHeader, sequence: int
) -> Segment:
    """Writes the header into a blank file and gives it the name of this segment, durably."""
    segment = Segment(number, file, end=0)
    segment.append(encode_record(header), sequence)
    segment.sync()
    disk.rename(name, segment_name(number))
    disk.sync_directory()
    mark_last_segment(disk, number)
    return segment
