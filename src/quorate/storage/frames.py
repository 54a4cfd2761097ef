"""Frames: how a record is laid out in a segment file, and what a damaged one means.

The format, in bytes, all numbers little-endian:

    0   4  magic            b"QFRM"
    4   4  length           of the contents
    8   8  sequence         number of the frame, counted through all segments of the log
    16  4  blank sectors    how many of the frame's sectors hold nothing but zeros
    20  4  header checksum  CRC32C of the bytes 0 to 19
    24  4  checksum         that CRC32C continued over the contents
    28  n  contents

A header never straddles a sector: where fewer than 28 bytes of a sector are left, they stay zero
and the frame begins with the next sector (so does LevelDB's log with its blocks). As the disk
writes a sector entirely or not at all, a header is therefore whole or absent, and a header that
is neither is damaged, never torn. A damaged length cannot make a frame seem to end elsewhere.

After the last frame there are zeros up to the end of the file. Only the last frame of the log may
be unsynced. That one is *torn* if the file ends inside it, or if more of its sectors are zero than
`blank sectors` says. Everything else is damage. docs/internals/files.md goes through the cases.

This module knows neither segments nor what the contents mean.
"""

import struct
from dataclasses import dataclass
from typing import Final

from quorate.codec import crc32c
from quorate.storage.disk import SECTOR_SIZE, Readable
from quorate.storage.records import Frame

MAGIC: Final = b"QFRM"
_FIELDS: Final = struct.Struct("<4sIQI")
_pack_fields: Final = _FIELDS.pack
_pack_checksums: Final = struct.Struct("<II").pack
_HEADER: Final = struct.Struct("<4xIQIII")
_unpack_header: Final = _HEADER.unpack_from
HEADER_SIZE: Final = _HEADER.size
"""Bytes before the contents."""
MAX_CONTENTS: Final = 2**32 - 1
"""The largest value of the length field."""

_crc_of: Final = crc32c.value
_extend_crc: Final = crc32c.extend
_ZERO_SECTOR: Final = bytes(SECTOR_SIZE)


@dataclass(frozen=True, slots=True)
class CleanEnd:
    """There are only zeros from `offset` on, or the file ends there."""

    offset: int


@dataclass(frozen=True, slots=True)
class TornTail:
    """The remains of an unsynced frame, left by a crash, begin at `offset`.

    This is only possible in the last file of the log; in any other file it is damage.
    """

    offset: int


@dataclass(frozen=True, slots=True)
class Damage:
    """The bytes at `offset` differ from what was written, and a crash cannot explain that."""

    offset: int
    reason: str


Tail = CleanEnd | TornTail | Damage
"""What follows the last valid frame of a file."""


@dataclass(frozen=True, slots=True)
class FrameScan:
    """The valid frames at the beginning of a file, and what follows them."""

    frames: tuple[Frame, ...]
    tail: Tail


def frame_offset(end: int) -> int:
    """Where the next frame begins after one that ends at `end`; see the module's docstring."""
    left = SECTOR_SIZE - end % SECTOR_SIZE
    return end if left >= HEADER_SIZE else end + left


def encode_frame(contents: bytes, *, sequence: int, offset: int) -> bytes:
    """Encodes a frame that is written at `offset` of a file.

    Args:
        contents: at most `MAX_CONTENTS` bytes.
        sequence: one more than that of the frame before, also across files.
        offset: the position in the file, as returned by `frame_offset`.
    """
    assert len(contents) <= MAX_CONTENTS
    fields = _pack_fields(MAGIC, len(contents), sequence, _blank_sectors(contents, offset))
    header_checksum = _crc_of(fields)
    checksum = _extend_crc(header_checksum, contents)
    return b"".join((fields, _pack_checksums(header_checksum, checksum), contents))


def encode_large_frame(
    head: bytes, data: bytes, tail: bytes, *, sequence: int, offset: int
) -> tuple[bytes, bytes, bytes]:
    """Encodes a frame with contents in three parts, without copying the long one.

    Args:
        head: the bytes before the data.
        data: the long part, at least two sectors; it is returned as it is.
        tail: the bytes after the data.
        sequence: the frame's number, as for `encode_frame`.
        offset: the position in the file, as for `encode_frame`.

    Returns:
        The parts of the frame, to be written one after the other.
    """
    length = len(head) + len(data) + len(tail)
    assert length <= MAX_CONTENTS
    assert len(data) >= 2 * SECTOR_SIZE
    # Between its first and last sector boundary, the data is examined in place.
    first = -(offset + HEADER_SIZE + len(head)) % SECTOR_SIZE
    last = len(data) - (len(data) - first) % SECTOR_SIZE
    blank = (
        _blank_sectors(head + data[:first], offset)
        + _count_zero_sectors(data, first, last)
        + _blank_sectors(data[last:] + tail, SECTOR_SIZE - HEADER_SIZE)
    )
    fields = _pack_fields(MAGIC, length, sequence, blank)
    header_checksum = _crc_of(fields)
    checksum = header_checksum
    for part in (head, data, tail):
        checksum = _extend_crc(checksum, part)
    return fields + _pack_checksums(header_checksum, checksum) + head, data, tail


def scan_frames(data: bytes) -> FrameScan:
    """Reads all valid frames at the beginning of a file's `data`, and classifies what follows them.

    The first frame may have any number; the others must be numbered consecutively.
    """
    frames: list[Frame] = []
    end = 0
    sequence: int | None = None
    while True:
        found = _read_frame(data, end, sequence)
        if not isinstance(found, Frame):
            return FrameScan(tuple(frames), found)
        frames.append(found)
        end = found.end
        sequence = found.sequence + 1


def read_frame(file: Readable, end: int, sequence: int) -> Frame | Damage:
    """Reads the frame after the one that ends at `end`, from a file in which none can be torn.

    Reads only this frame's part of the file.
    """
    offset = frame_offset(end)
    padding = offset - end
    head = file.read_at(end, padding + HEADER_SIZE)
    if not _is_zero(head, 0, padding):
        return Damage(end, "the bytes between two frames are not zero")
    header = _read_header(head, padding)
    if header is None:
        return Damage(offset, "the header of a frame does not match its checksum")
    if header.sequence != sequence:
        return Damage(offset, f"this is frame {header.sequence} where {sequence} should be")
    contents_start = offset + HEADER_SIZE
    if contents_start + header.length > file.size:
        return Damage(offset, "the file ends inside a frame")
    contents = file.read_at(contents_start, header.length)
    if _extend_crc(header.header_checksum, contents) != header.checksum:
        return Damage(offset, "a frame does not match its checksum")
    return Frame(offset, sequence, contents, contents_start + header.length)


class _Header:
    def __init__(self, data: bytes, offset: int) -> None:
        fields: tuple[int, int, int, int, int] = _unpack_header(data, offset)
        self.length, self.sequence, self.blank_sectors, self.header_checksum, self.checksum = fields


def _read_frame(data: bytes, end: int, sequence: int | None) -> Frame | Tail:
    """The frame after the one that ends at `end`, or what is there instead."""
    offset = frame_offset(end)
    if not _is_zero(data, end, offset):
        return Damage(end, "the bytes between two frames are not zero")
    contents_start = offset + HEADER_SIZE
    if _is_zero(data, offset, contents_start):
        return _judge_blank_header(data, offset, sequence)
    if contents_start > len(data):
        return TornTail(offset)
    header = _read_header(data, offset)
    if header is None:
        return Damage(offset, "the header of a frame does not match its checksum")
    if sequence is not None and header.sequence != sequence:
        return Damage(offset, f"this is frame {header.sequence} where {sequence} should be")
    contents_end = contents_start + header.length
    if contents_end > len(data):
        return TornTail(offset)
    contents = data[contents_start:contents_end]
    if _extend_crc(header.header_checksum, contents) == header.checksum:
        return Frame(offset, header.sequence, contents, contents_end)
    if not _is_zero(data, contents_end, len(data)):
        return Damage(offset, "a frame does not match its checksum, and more follows it")
    if _blank_sectors(contents, offset) > header.blank_sectors:
        return TornTail(offset)
    return Damage(offset, "the last frame is complete but does not match its checksum")


def _judge_blank_header(data: bytes, offset: int, sequence: int | None) -> Tail:
    """Classifies zeros that stand in place of a header at `offset`."""
    if _is_zero(data, offset, len(data)):
        return CleanEnd(offset)
    # The sector with the header was not written. Later sectors of that frame may have been, since
    # sectors are written in any order, but then nothing follows the frame.
    sector_end = offset - offset % SECTOR_SIZE + SECTOR_SIZE
    if not _is_zero(data, offset, sector_end):
        return Damage(offset, "there are zeros in place of the header of a frame")
    later = _find_frame_after(data, sector_end, sequence)
    if later is not None:
        return Damage(offset, f"zeros, but another frame follows at byte {later}")
    return TornTail(offset)


def _find_frame_after(data: bytes, start: int, sequence: int | None) -> int | None:
    """Finds the first header from `start` on with a number greater than `sequence`."""
    at = data.find(MAGIC, start)
    while at >= 0:
        header = _read_header(data, at)
        if header is not None and (sequence is None or header.sequence > sequence):
            return at
        at = data.find(MAGIC, at + 1)
    return None


def _read_header(data: bytes, offset: int) -> _Header | None:
    """The header at `offset`; None if there is no intact one."""
    if offset + HEADER_SIZE > len(data):
        return None
    header = _Header(data, offset)
    fields = data[offset : offset + _FIELDS.size]
    return header if _crc_of(fields) == header.header_checksum else None


def _blank_sectors(contents: bytes, offset: int) -> int:
    """Counts the sectors of the frame at `offset` in which all its bytes are zero.

    The first sector has the header and is never blank, so only the contents matter.
    """
    first = -(offset + HEADER_SIZE) % SECTOR_SIZE
    length = len(contents)
    if length <= first:
        return 0
    last = length - (length - first) % SECTOR_SIZE
    blank = _count_zero_sectors(contents, first, last)
    return blank + (last < length and _is_zero(contents, last, length))


def _count_zero_sectors(data: bytes, first: int, last: int) -> int:
    """Counts the sectors full of zeros between two positions at which sectors begin."""
    if data.find(_ZERO_SECTOR, first, last) < 0:  # usual, and much quicker than counting
        return 0
    return sum(data.startswith(_ZERO_SECTOR, at) for at in range(first, last, SECTOR_SIZE))


def _is_zero(data: bytes, start: int, end: int) -> bool:
    """Whether all bytes from `start` up to `end`, or the end of the data, are zero."""
    end = min(end, len(data))
    return start >= end or (data[start] == 0 and data.count(0, start, end) == end - start)
