"""Rebuilds a cluster's state offline, by loading a snapshot and applying log entries to it.

A `Replay` holds the state, and an `ArchiveReader` feeds it from an archive. The reader skips a
damaged object if other objects hold the same entries.
"""

from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple, Self

from quorate.archive.archive import Archive
from quorate.archive.contents import (
    ClockOffsets,
    DamageError,
    PieceContents,
    nearest_offset_ms,
    reading,
)
from quorate.archive.names import ArchivedSnapshot, Piece, format_date
from quorate.archive.object_store import ArchiveError
from quorate.archive.view import Runs
from quorate.kv.lua.self_check import LuaDiffersError, check_lua
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.replicated_state import ReplicatedState, check_level, decode_level
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.storage.disk import Readable
from quorate.storage.snapshot_file import read_sections
from quorate.wire.announcement import LEVELS

_SPARE_PIECES = 100
"""How many extra pieces are listed, in case one of them can stand in for a damaged piece."""


@dataclass(frozen=True, slots=True)
class LogPoint:
    """An entry's index, and its Unix time if that is known."""

    index: int
    date_ms: int | None = None

    def __str__(self) -> str:
        date = "" if self.date_ms is None else f" ({format_date(self.date_ms)})"
        return f"index {self.index}{date}"


class Replay:
    """The state that every node held at one index. It starts as a new cluster's empty state."""

    def __init__(self) -> None:
        try:
            check_lua()
        except LuaDiffersError as error:
            raise ArchiveError(str(error)) from error
        self.machine = KeyValueMachine()
        self.sessions = SessionTable(SessionLimits())
        self.state: ReplicatedState[Query, Reply] = ReplicatedState(
            self.machine, self.sessions, latest_level=LEVELS.highest
        )
        self.date_ms: int | None = None
        """The Unix time of the last entry; None if that is not known."""
        self.remarks: tuple[str, ...] = ()
        """Warnings and notes on how well the state matches the requested time; see `Found`."""

    @classmethod
    def of_snapshot(cls, file: Readable, location: str, *, date_ms: int | None = None) -> Self:
        """Loads a snapshot file. Errors refer to the file as `location`.

        Args:
            date_ms: the Unix time of the snapshot's last entry. Used only at feature level 1.

        Raises:
            DamageError: the snapshot is damaged.
            LaterReleaseError: this release cannot read the snapshot.
        """
        replay = cls()
        with reading(location):
            for section in read_sections(file, location):
                replay.state.restore(section)
        if not replay.state.is_restored:
            raise DamageError(f"{location} is damaged: the state in it ends too early")
        replay.date_ms = date_ms if replay.state.level < Since.DATES else replay.state.date_ms
        return replay

    @property
    def index(self) -> int:
        """The index of the last applied entry."""
        return self.state.last_applied

    @property
    def position(self) -> LogPoint:
        return LogPoint(self.index, self.date_ms)

    @property
    def keys(self) -> int:
        """The total number of keys in all databases."""
        databases = self.machine.figures(is_entry_open=False).databases
        return sum(keys for keys, *_ in databases)

    def date_of(self, entry: Entry, clock_offsets: ClockOffsets) -> int:
        """Returns the Unix time of the next entry; `clock_offsets` are those of its piece."""
        date_ms = self.state.date_of(entry)
        if date_ms is not None:
            return date_ms
        is_same_term = entry.term == self.state.last_applied_term
        if entry.term not in clock_offsets and is_same_term and self.date_ms is not None:
            return self.date_ms + entry.time_ms - self.state.time_ms  # archived after a restart
        return max(self.date_ms or 0, entry.time_ms + nearest_offset_ms(clock_offsets, entry.term))

    def apply(self, entry: Entry, date_ms: int | None, location: str) -> None:
        """Applies the next entry, which has this Unix time and comes from `location`.

        Raises:
            DamageError: it belongs to another history. Nothing was changed.
            LaterReleaseError: it sets a level or a draft that this release does not know.
            ApplyError: one of its commands has failed.
        """
        if entry.time_ms < self.state.time_ms or entry.term < self.state.last_applied_term:
            raise DamageError(f"{location} does not continue the entries before it")
        if entry.kind is EntryKind.LEVEL:
            change = decode_level(entry.data)
            with reading(location):
                check_level(change.level, change.draft, latest=LEVELS.highest)
        self.state.apply(entry)
        self.date_ms = date_ms
        while self.state.free():
            pass


# ---------------------------------------------------------------------- from an archive


ReadPiece = Callable[[Piece], PieceContents | DamageError]
ReadAll = Callable[[ReadPiece, Iterable[Piece]], Generator[PieceContents | DamageError]]
"""Like `map`; it may read ahead in threads."""


class Stretch(NamedTuple):
    """A listing of the archived log after some index."""

    pieces: list[Piece]
    """The log pieces, sorted by first entry."""
    reach: int
    """The index up to which the pieces' names show no gap."""
    last: int
    """The latest index in any of the pieces; 0 if there are none."""


def _one_by_one(read: ReadPiece, pieces: Iterable[Piece]) -> Generator[PieceContents | DamageError]:
    yield from map(read, pieces)


class ArchiveReader:
    """Reads one archive. Its methods raise `ArchiveError` for everything but damage."""

    def __init__(self, archive: Archive, *, read_all: ReadAll = _one_by_one) -> None:
        self.archive = archive
        self.damage: list[str] = []
        """A message for each damaged object that was found."""
        self._read_all = read_all
        self.on_progress: Callable[[str], None] = lambda _text: None
        """Called with a short description of what is being read."""

    def stretch(self, *, after: int, until: int | None) -> Stretch:
        """Lists the pieces after `after`, at least up to `until`; to the end if that is None."""
        runs, pieces, spares = Runs(), [], 0
        for piece in self.archive.pieces(ending_from=after + 1):
            spares += until is not None and runs.reach(after) >= until
            if spares > _SPARE_PIECES:
                break
            runs.add(piece.first, piece.last)
            pieces.append(piece)
        return Stretch(sorted(pieces), runs.reach(after), runs.last)

    def load(self, snapshot: ArchivedSnapshot) -> Replay | None:
        """Reads a snapshot; None if it is damaged."""
        self.on_progress(f"reading the snapshot of index {snapshot.last}")
        location = self.archive.location_of(snapshot)
        try:
            with self.archive.open_snapshot(snapshot) as file:
                replay = Replay.of_snapshot(file, location, date_ms=snapshot.date_ms)
        except DamageError as error:
            self.note_damage(str(error))
            return None
        if replay.index != snapshot.last:
            self.note_damage(f"{location} is damaged: it does not hold what its name says")
            return None
        return replay

    def play(
        self, replay: Replay, stretch: Stretch, *, until: int | None, until_ms: int | None = None
    ) -> bool:
        """Applies entries up to an index or a Unix time, both inclusive, or until one is missing.

        Returns whether one of the two limits was reached.
        """
        last = stretch.reach if until is None else min(stretch.reach, until)
        pieces = [piece for piece in stretch.pieces if piece.first <= last]
        farthest: PieceContents | None = None
        with closing(self._read_all(self._read, pieces)) as all_contents:
            for piece, contents in zip(pieces, all_contents, strict=True):
                if isinstance(contents, DamageError):
                    self.note_damage(str(contents))
                elif piece.first <= replay.index + 1 and self._agrees(piece, contents, farthest):
                    if self._play_piece(replay, piece, contents, last, until_ms):
                        return True
                    if farthest is None or piece.last > farthest.entries[-1].index:
                        farthest = contents
        return replay.index == until

    def read_intact(self, pieces: Iterable[Piece]) -> Generator[PieceContents]:
        """Yields the contents of the pieces that are not damaged."""
        with closing(self._read_all(self._read, pieces)) as all_contents:
            yield from (each for each in all_contents if not isinstance(each, DamageError))

    def note_damage(self, text: str) -> None:
        if text not in self.damage:
            self.damage.append(text)

    def _read(self, piece: Piece) -> PieceContents | DamageError:
        try:
            return self.archive.read_piece(piece)
        except DamageError as error:
            return error

    def _agrees(self, piece: Piece, contents: PieceContents, earlier: PieceContents | None) -> bool:
        """Whether a piece agrees with an earlier one on the entries that both hold."""
        shared = (
            () if earlier is None else earlier.entries[piece.first - earlier.entries[0].index :]
        )
        if all(one == other for one, other in zip(shared, contents.entries, strict=False)):
            return True
        location = self.archive.location_of(piece)
        self.note_damage(
            f"{location} contradicts the piece before it: two clusters have written to this archive"
        )
        return False

    def _play_piece(
        self, replay: Replay, piece: Piece, contents: PieceContents, last: int, until_ms: int | None
    ) -> bool:
        """Applies the entries up to `last`; returns whether one was later than `until_ms`."""
        self.on_progress(f"replaying the log at index {replay.index}")
        location = self.archive.location_of(piece)
        for entry in contents.entries[replay.index + 1 - piece.first : last + 1 - piece.first]:
            date_ms = replay.date_of(entry, contents.clock_offsets)
            if until_ms is not None and date_ms > until_ms:
                return True
            try:
                replay.apply(entry, date_ms, location)
            except DamageError as error:
                self.note_damage(str(error))
                break
        return False
