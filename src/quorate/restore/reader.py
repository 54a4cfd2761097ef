"""Replays parts of an archive, bypassing damaged objects if others hold the same entries."""

from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from typing import NamedTuple

from quorate.archive.archive import Archive
from quorate.archive.errors import DamageError
from quorate.archive.gaps import Runs
from quorate.archive.names import ArchivedSnapshot, Piece
from quorate.archive.piece_file import PieceContents
from quorate.restore.replay import Replay

ReadPiece = Callable[[Piece], PieceContents | DamageError]
ReadAll = Callable[[ReadPiece, Iterable[Piece]], Generator[PieceContents | DamageError, None, None]]
"""Like `map`; it may read ahead in threads."""

_SPARE_PIECES = 100
"""How many extra pieces are listed, in case one of them can stand in for a damaged piece."""


class Stretch(NamedTuple):
    """The log after some index.

    Attributes:
        pieces: the pieces, sorted by first entry.
        reach: the index up to which their names show no gap.
        last: the latest entry in them; 0 if there are none.
    """

    pieces: list[Piece]
    reach: int
    last: int


def _one_by_one(
    read: ReadPiece, pieces: Iterable[Piece]
) -> Generator[PieceContents | DamageError, None, None]:
    yield from map(read, pieces)


class ArchiveReader:
    """Reads one archive. Its methods raise `ArchiveError` for everything but damage.

    Args:
        archive: the archive to read.
        read_all: applies the function that reads a piece to many pieces.

    Attributes:
        archive: the archive being read.
        damage: a message for each damaged object that was found.
        on_progress: called with a short description of what is being read.
    """

    def __init__(self, archive: Archive, *, read_all: ReadAll = _one_by_one) -> None:
        self.archive = archive
        self.damage: list[str] = []
        self._read_all = read_all
        self.on_progress: Callable[[str], None] = lambda _text: None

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
        """Applies entries until a limit is reached or the next one is missing.

        Args:
            replay: the state to apply them to.
            stretch: the log after that state.
            until: the index of the last entry to apply.
            until_ms: the latest Unix time of an entry to apply.

        Returns:
            Whether one of these two limits was reached.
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

    def read_intact(self, pieces: Iterable[Piece]) -> Generator[PieceContents, None, None]:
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
        self.note_damage(f"{location} contradicts the piece before it: two clusters have written")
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
