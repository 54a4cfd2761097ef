"""A piece of the log as bytes: two frames (`storage.frames`), each with MessagePack in it.

The first has the version of the format and the clock offsets, the second the entries.
"""

from typing import Annotated, NamedTuple

import msgspec

from quorate.archive.clock_offset import ClockOffsets
from quorate.archive.errors import DamageError, LaterReleaseError, reading
from quorate.archive.names import Piece
from quorate.raft.entry import Entry
from quorate.storage.errors import CorruptionError
from quorate.storage.frames import Damage, Frame, encode_frame, frame_offset, read_frame
from quorate.storage.readables import ReadableBytes

FORMAT_VERSION = 1
MAX_PIECE_ENTRIES = 10_000
"""Bounds the search for the piece that holds an entry, since names sort by the last entry."""


class PieceContents(NamedTuple):
    """Consecutive committed entries.

    Attributes:
        entries: at least one entry.
        clock_offsets: the writer's offsets, which give entries of level 1 their Unix time.
    """

    entries: tuple[Entry, ...]
    clock_offsets: ClockOffsets


class _Versioned(msgspec.Struct, array_like=True):
    format_version: int


class _PieceHeader(_Versioned):
    clock_offsets: Annotated[dict[int, int], msgspec.Meta(min_length=1)]


def encode_piece(contents: PieceContents) -> bytes:
    header = msgspec.msgpack.encode(_PieceHeader(FORMAT_VERSION, dict(contents.clock_offsets)))
    first = encode_frame(header, sequence=1, offset=0)
    first = first.ljust(frame_offset(len(first)), b"\0")
    entries = msgspec.msgpack.encode(contents.entries)
    return first + encode_frame(entries, sequence=2, offset=len(first))


def decode_piece(data: bytes, piece: Piece, location: str) -> PieceContents:
    """Decodes the content of an object, which `location` names in errors.

    Raises:
        DamageError: it is not what was written under this name.
        LaterReleaseError: it has another format.
    """
    with reading(location):
        first = _frame(data, 0, 1)
        if msgspec.msgpack.decode(first.contents, type=_Versioned).format_version != FORMAT_VERSION:
            raise LaterReleaseError(location)
        header = msgspec.msgpack.decode(first.contents, type=_PieceHeader)
        second = _frame(data, first.end, 2)
        entries = msgspec.msgpack.decode(second.contents, type=tuple[Entry, ...])
    is_as_named = len(entries) == piece.last - piece.first + 1 and all(
        entry.index == index for index, entry in enumerate(entries, piece.first)
    )
    if second.end != len(data) or not is_as_named:
        raise DamageError(f"{location} is damaged: it does not hold what its name says")
    return PieceContents(entries, header.clock_offsets)


def _frame(data: bytes, end: int, sequence: int) -> Frame:
    found = read_frame(ReadableBytes(data), end, sequence)
    if isinstance(found, Damage):
        raise CorruptionError("", found.offset, found.reason)
    return found
