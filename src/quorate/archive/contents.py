"""The format of archived objects, and the errors raised when reading archives and backups.

An archived snapshot is a copy of a node's snapshot file. A log piece consists of two MessagePack
frames (`storage.frames`). The first holds the format version and the *clock offsets*, and the
second holds the entries.

Entries written at feature level 1 carry only cluster time, and the offsets convert that to Unix
time. Cluster time pauses between two terms, for an outage of any length, but never within a term.
One offset from the wall clock is therefore valid for a whole term.
"""

import contextlib
from collections.abc import Iterator, Mapping
from typing import Annotated, NamedTuple

import msgspec

from quorate.archive.names import Piece
from quorate.archive.object_store import ArchiveError
from quorate.raft.entry import Entry
from quorate.raft.server_state import ServerState
from quorate.replica.replicated_state import UnknownLevelError
from quorate.storage.errors import CorruptionError, UnsupportedFormatError
from quorate.storage.frames import Damage, encode_frame, frame_offset, read_frame
from quorate.storage.readables import ReadableBytes
from quorate.storage.records import Frame

FORMAT_VERSION = 1
MAX_PIECE_ENTRIES = 10_000
"""Bounds the search for the piece that holds an entry, since names sort by the last entry."""
MAX_TERMS = 100
"""How many offsets a node remembers for entries that are not archived yet."""
ClockOffsets = Mapping[int, int]
"""Maps terms to the wall clock minus cluster time, in milliseconds. It is never empty."""


class PieceContents(NamedTuple):
    """One or more consecutive committed entries, and the clock offsets of their writer."""

    entries: tuple[Entry, ...]
    clock_offsets: ClockOffsets


class _Versioned(msgspec.Struct, array_like=True):
    format_version: int


class _PieceHeader(_Versioned):
    clock_offsets: Annotated[dict[int, int], msgspec.Meta(min_length=1)]


_version_decoder = msgspec.msgpack.Decoder(_Versioned)
_header_decoder = msgspec.msgpack.Decoder(_PieceHeader)
_entries_decoder = msgspec.msgpack.Decoder(tuple[Entry, ...])


def encode_piece(contents: PieceContents) -> bytes:
    header = msgspec.msgpack.encode(_PieceHeader(FORMAT_VERSION, dict(contents.clock_offsets)))
    first = encode_frame(header, sequence=1, offset=0)
    first = first.ljust(frame_offset(len(first)), b"\0")
    entries = msgspec.msgpack.encode(contents.entries)
    return first + encode_frame(entries, sequence=2, offset=len(first))


def decode_piece(data: bytes, piece: Piece, location: str) -> PieceContents:
    """Decodes a log piece. Errors refer to the piece as `location`.

    Raises:
        DamageError: the data is not what was written under the piece's name.
        LaterReleaseError: the piece uses a different format version.
    """
    with reading(location):
        first = _frame(data, 0, 1)
        if _version_decoder.decode(first.contents).format_version != FORMAT_VERSION:
            raise LaterReleaseError(location)
        header = _header_decoder.decode(first.contents)
        second = _frame(data, first.end, 2)
        entries = _entries_decoder.decode(second.contents)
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


# ---------------------------------------------------------------------- clock offsets


class ClockComparison:
    """Compares a node's wall clock with cluster time."""

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._offsets: dict[int, int] = {}
        self._guess_ms = 0

    def measure(self, now: int, date_ms: int) -> None:
        """Records a reading of the wall clock."""
        raft, term = self._raft, self._raft.last_term
        self._guess_ms = date_ms - raft.last_time_ms
        if raft.leader is None or term != raft.current_term:
            return
        if time_ms := raft.time_ms(now):
            self._offsets[term] = date_ms - time_ms
        else:
            # This follower has not heard the cluster time recently. The last entry was created
            # some time ago, so the smallest estimate is the most accurate.
            self._offsets[term] = min(self._guess_ms, self._offsets.get(term, self._guess_ms))
        if len(self._offsets) > MAX_TERMS:
            del self._offsets[min(self._offsets)]

    def offsets(self, *, first_term: int = 0) -> ClockOffsets:
        """Returns the offsets since `first_term`, or else a guess for the next term."""
        known = {term: offset for term, offset in self._offsets.items() if term >= first_term}
        return known or {self._raft.current_term + 1: self._guess_ms}


def nearest_offset_ms(offsets: ClockOffsets, term: int) -> int:
    """Returns a term's offset, falling back to the next measured term, or else to the last one."""
    return offsets[min((each for each in offsets if each >= term), default=max(offsets))]


# ---------------------------------------------------------------------- errors


class DamageError(ArchiveError):
    """An object is damaged. Other objects may hold the same entries."""


class NoArchiveError(ArchiveError):
    """A location holds no archive."""


class NoSuchPointInTimeError(ArchiveError):
    """The archive lacks the requested point in time; the message names the nearest ones."""


class LaterReleaseError(ArchiveError):
    """An object was written by a later release, or with a different draft of its feature level."""

    def __init__(self, location: str) -> None:
        super().__init__(
            f"a later release of Quorate has written {location}, or one with another draft of its "
            "level: use that release"
        )


@contextlib.contextmanager
def reading(location: str) -> Iterator[None]:
    """Converts storage errors, whose advice is about data directories, to archive errors."""
    try:
        yield
    except CorruptionError as error:
        text = f"{location} is damaged at byte {error.offset}: {error.reason}"
        raise DamageError(text) from error
    except (UnsupportedFormatError, UnknownLevelError) as error:
        raise LaterReleaseError(location) from error
    except ValueError as error:  # the checksums are right, but the bytes cannot be decoded
        raise DamageError(f"{location} is damaged: {error}") from error
