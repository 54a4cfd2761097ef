"""Writes, reads and checks snapshot files.

A file consists of frames (`frames`), numbered from 1: a header with the format version and the
snapshot's metadata, one frame for each section, and a final end record. The file gets its final
name only when it is complete and fsynced. So none of its frames can be torn, and any difference
from what was written is damage.
"""

from collections.abc import Generator

from quorate.codec import crc32c
from quorate.codec.errors import DecodeError
from quorate.codec.snapshot import (
    SnapshotEnd,
    SnapshotHeader,
    decode_snapshot_end,
    decode_snapshot_header,
    encode_snapshot_record,
)
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage.disk import File, Readable
from quorate.storage.errors import CorruptionError, UnsupportedFormatError
from quorate.storage.frames import (
    HEADER_SIZE,
    Damage,
    encode_frame,
    encode_large_frame,
    frame_offset,
    read_frame,
)
from quorate.storage.records import Frame

FORMAT_VERSION = 1
"""The format version, stored in each snapshot file's header."""
SYNC_BYTES = 4 * 1024 * 1024
"""A snapshot is fsynced each time this many bytes have been written.

This keeps the final fsync short, and on many file systems also any concurrent fsync of the log.
"""
_LARGE_SECTION_BYTES = 1024 * 1024
"""Larger sections are written without copying, because one value may hold most of the data."""


class PacedFile:
    """An append-only file that is fsynced every `SYNC_BYTES`."""

    def __init__(self, file: File) -> None:
        self._file = file
        self._synced = 0
        self.end = 0

    def append(self, data: bytes) -> None:
        """Writes at the end."""
        self._file.write_at(self.end, data)
        self.end += len(data)
        if self.end - self._synced >= SYNC_BYTES:
            self.sync()

    def sync(self) -> None:
        """Makes everything durable."""
        self._file.sync()
        self._synced = self.end


class SnapshotWriter:
    """Writes a snapshot to an empty file."""

    def __init__(self, file: File, metadata: SnapshotMetadata) -> None:
        self._file = PacedFile(file)
        self._unwritten: list[bytes] = []
        self._end = 0
        self._frames = 0
        self._checksum = 0
        self._add(encode_snapshot_record(SnapshotHeader(FORMAT_VERSION, metadata)))

    @property
    def size(self) -> int:
        """Bytes written."""
        return self._file.end

    def write(self, sections: tuple[bytes, ...], *, is_last: bool) -> None:
        """Writes sections. With `is_last`, also completes and fsyncs the file."""
        for section in sections:
            self._add(section)
        if is_last:
            self._add(encode_snapshot_record(SnapshotEnd(self._frames - 1, self._checksum)))
        self._flush()
        if is_last:
            self._file.sync()

    def _flush(self) -> None:
        self._file.append(b"".join(self._unwritten))
        self._unwritten.clear()

    def _add(self, contents: bytes) -> None:
        offset = frame_offset(self._end)
        self._frames += 1
        self._unwritten.append(bytes(offset - self._end))
        if len(contents) > _LARGE_SECTION_BYTES:
            header, _, _ = encode_large_frame(
                b"", contents, b"", sequence=self._frames, offset=offset
            )
            self._unwritten.append(header)
            self._flush()
            self._file.append(contents)
        else:
            self._unwritten.append(encode_frame(contents, sequence=self._frames, offset=offset))
        self._end = offset + HEADER_SIZE + len(contents)
        self._checksum = crc32c.extend(self._checksum, contents)


def read_metadata(file: Readable, location: str) -> SnapshotMetadata:
    """Reads what the snapshot covers from its header alone.

    Raises:
        CorruptionError: there is no intact header.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    return _read_header(file, location)[0]


def read_sections(file: Readable, location: str) -> Generator[bytes]:
    """Yields the sections as it reads them.

    The snapshot is known to be intact only after the last section has been read.

    Raises:
        CorruptionError: the file is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    _, frame = _read_header(file, location)
    checksum = 0
    while True:
        checksum = crc32c.extend(checksum, frame.contents)
        frame = _read_frame(file, location, frame.end, frame.sequence + 1)
        if frame.end == file.size:
            break
        yield frame.contents
    try:
        end = decode_snapshot_end(frame.contents)
    except DecodeError as error:
        raise CorruptionError(location, frame.offset, str(error)) from error
    if end.sections != frame.sequence - 2:
        raise CorruptionError(location, frame.offset, f"{end.sections} sections should be here")
    if end.checksum != checksum:
        raise CorruptionError(location, frame.offset, "these sections do not belong together")


def check_snapshot(file: Readable, location: str) -> SnapshotMetadata:
    """Reads and checks the whole file, and returns what it covers.

    Raises:
        CorruptionError: the file is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    for _ in read_sections(file, location):
        pass
    return read_metadata(file, location)


def _read_header(file: Readable, location: str) -> tuple[SnapshotMetadata, Frame]:
    frame = _read_frame(file, location, 0, 1)
    try:
        header = decode_snapshot_header(frame.contents)
    except DecodeError as error:
        raise CorruptionError(location, frame.offset, str(error)) from error
    if header.format_version != FORMAT_VERSION:
        raise UnsupportedFormatError(
            location, found=header.format_version, supported=FORMAT_VERSION
        )
    return header.metadata, frame


def _read_frame(file: Readable, location: str, end: int, sequence: int) -> Frame:
    found = read_frame(file, end, sequence)
    if isinstance(found, Damage):
        raise CorruptionError(location, found.offset, found.reason)
    return found
