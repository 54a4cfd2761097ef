"""Tracks the newest objects in an archive, and decides what a node still has to upload.

Nodes do not coordinate their archiving. Each node compares the archive with its own log and ensures
two things: every committed entry in its log is archived, and the archive contains a snapshot from
which the archived log continues to the present. This works whether or not the nodes share a store.

The object names alone show which entries an archive holds and which are missing.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable
from typing import NamedTuple

from quorate.archive.archive import Archive
from quorate.archive.names import ArchivedSnapshot, Piece

MAX_PIECES_PER_SNAPSHOT = 10_000
"""After this many pieces the archive gets a snapshot, however small the pieces are.

Each piece costs a request during a restore, and a starting node lists them all.
"""


class ArchiveListing(NamedTuple):
    """The result of listing the newest objects in an archive."""

    is_whole: bool
    """Whether this listing replaces all earlier ones, instead of adding to them."""
    floor: int
    """If `is_whole`, the index up to which entries were removed or never needed."""
    snapshot: ArchivedSnapshot | None
    """The newest snapshot."""
    pieces: list[Piece]


class Bookmark(NamedTuple):
    """Where the next listing starts, and which objects must still exist."""

    ending_from: int
    snapshot: ArchivedSnapshot | None
    piece: Piece | None
    first_piece: Piece | None
    """Without a snapshot, every restore needs the piece with entry 1."""
    restorable_index: int

    def with_written(self, piece: Piece) -> Bookmark:
        """Adds a piece that this node wrote, so that the loss of a new archive is noticed too."""
        first_piece = self.first_piece or (piece if piece.first == 1 else None)
        return self._replace(piece=self.piece or piece, first_piece=first_piece)


def list_end(
    archive: Archive, bookmark: Bookmark | None, *, log_start: int, is_thorough: bool = False
) -> ArchiveListing:
    """Lists what is new since a bookmark, or everything a node needs if objects have disappeared.

    Args:
        log_start: the index after which the node's log begins.
        is_thorough: whether to check all pieces after the snapshot, and not only the last one.
    """
    if bookmark is not None and (
        listing := _list_additions(archive, bookmark, is_thorough=is_thorough)
    ):
        return listing
    snapshot = max(archive.snapshots(), default=None)
    if snapshot is None:
        return ArchiveListing(True, 0, None, list(archive.pieces()))
    oldest = next(archive.pieces(), None)
    floor = snapshot.last if oldest is None else min(snapshot.last, oldest.first - 1)
    pieces = list(archive.pieces(ending_from=min(log_start, snapshot.last)))
    return ArchiveListing(True, floor, snapshot, pieces)


def _list_additions(
    archive: Archive, bookmark: Bookmark, *, is_thorough: bool
) -> ArchiveListing | None:
    """Lists the objects added since the bookmark. Returns None if objects have disappeared."""
    known, first = bookmark.snapshot, bookmark.first_piece
    snapshot_index = 0 if known is None else known.last
    snapshots = archive.snapshots(ending_from=snapshot_index)
    ending_from = min(snapshot_index, bookmark.ending_from) if is_thorough else bookmark.ending_from
    pieces = list(archive.pieces(ending_from=ending_from))
    if is_thorough:
        is_intact = _runs_of(pieces).reach(snapshot_index) >= bookmark.restorable_index
    else:
        is_intact = known is not None or first is None or archive.has(first.name)
    if not is_intact or known not in (None, *snapshots) or bookmark.piece not in (None, *pieces):
        return None
    additions = [piece for piece in pieces if piece.last >= bookmark.ending_from]
    return ArchiveListing(False, 0, max(snapshots, default=None), additions)


class ArchiveView:
    """The newest objects in an archive, as known from listings and the node's own writes."""

    def __init__(self, *, floor: int = 0) -> None:
        self.snapshot: ArchivedSnapshot | None = None
        """The newest snapshot."""
        self.last_piece: Piece | None = None
        self._first_piece: Piece | None = None
        self._floor = floor
        self._runs = Runs()
        self._since_snapshot: set[Piece] = set()
        self._bytes_since_snapshot = 0

    def with_listing(self, listing: ArchiveListing) -> ArchiveView:
        """Applies a listing; returns this view, or a new one in its place."""
        view = ArchiveView(floor=listing.floor) if listing.is_whole else self
        if listing.snapshot is not None:
            view.add_snapshot(listing.snapshot)
        for piece in listing.pieces:
            view.add_piece(piece)
        return view

    def add_piece(self, piece: Piece) -> None:
        self._runs.add(piece.first, piece.last)
        if piece.first == 1:
            self._first_piece = piece
        if self.last_piece is None or piece.last > self.last_piece.last:
            self.last_piece = piece
        if piece.last > self._snapshot_index and piece not in self._since_snapshot:
            self._since_snapshot.add(piece)
            self._bytes_since_snapshot += piece.size

    def add_snapshot(self, snapshot: ArchivedSnapshot) -> None:
        if snapshot.last > self._snapshot_index:
            self.snapshot = snapshot
            self._since_snapshot = {p for p in self._since_snapshot if p.last > snapshot.last}
            self._bytes_since_snapshot = sum(piece.size for piece in self._since_snapshot)

    def bookmark(self, *, log_start: int) -> Bookmark:
        """Returns where to list next. This includes gaps, since another node may fill them."""
        ending_from = min(self.restorable_index, self.logged_index(log_start=log_start))
        piece = self.last_piece
        is_listed = piece is not None and piece.last >= ending_from
        last = piece if is_listed else None
        return Bookmark(ending_from, self.snapshot, last, self._first_piece, self.restorable_index)

    def logged_index(self, *, log_start: int) -> int:
        """Returns the index up to which a log that begins after `log_start` is archived."""
        return self._runs.reach(max(log_start, self._floor))

    @property
    def restorable_index(self) -> int:
        """The latest index that can be restored; 0 if there is none."""
        return self._runs.reach(self._snapshot_index)

    @property
    def last_index(self) -> int:
        """The latest entry in any object; 0 if there is none."""
        return max(self._runs.last, self._snapshot_index)

    def is_of_another_cluster(self, writers: Collection[str]) -> bool:
        """Whether the archive's latest object was written by none of these nodes."""
        piece, snapshot = self.last_piece, self.snapshot
        latest = piece if piece is not None and piece.last >= self._snapshot_index else snapshot
        return latest is not None and latest.writer not in writers

    def is_broken(self, *, log_start: int) -> bool:
        """Whether the node's log starts too late to continue the archive without a snapshot."""
        return self.restorable_index < log_start

    @property
    def pieces_since_snapshot(self) -> int:
        return len(self._since_snapshot)

    @property
    def has_many_pieces(self) -> bool:
        """Whether the node should take a snapshot for the archive."""
        return self.pieces_since_snapshot >= MAX_PIECES_PER_SNAPSHOT

    def takes_snapshot(self, *, index: int, size: int, log_start: int) -> bool:
        """Whether to archive the node's snapshot, which has this index and `size` bytes.

        Where possible, snapshots get no more space in the archive than the log.
        """
        return index > self._snapshot_index and (
            self.is_broken(log_start=log_start)
            or self.has_many_pieces
            or self._bytes_since_snapshot >= size
        )

    @property
    def _snapshot_index(self) -> int:
        return 0 if self.snapshot is None else self.snapshot.last


# ---------------------------------------------------------------------- gaps


class Runs:
    """A set of log indices, stored as runs of consecutive numbers."""

    def __init__(self) -> None:
        # Run i has the indices above `_afters[i]` up to `_lasts[i]`. No two runs touch.
        self._afters: list[int] = []
        self._lasts: list[int] = []

    def add(self, first: int, last: int) -> None:
        """Adds the indices from `first` to `last`."""
        begin, end = bisect_left(self._lasts, first - 1), bisect_right(self._afters, last)
        self._afters[begin:end] = [min([first - 1, *self._afters[begin:end]])]
        self._lasts[begin:end] = [max([last, *self._lasts[begin:end]])]

    def reach(self, index: int) -> int:
        """Returns the end of the unbroken run after `index`; `index` itself if there is none."""
        position = bisect_right(self._afters, index) - 1
        return index if position < 0 else max(index, self._lasts[position])

    @property
    def last(self) -> int:
        """The greatest index; 0 if there is none."""
        return self._lasts[-1] if self._lasts else 0


def _runs_of(pieces: Iterable[Piece]) -> Runs:
    runs = Runs()
    for piece in pieces:
        runs.add(piece.first, piece.last)
    return runs


class Gap(NamedTuple):
    """A range of indices that cannot be restored, between indices that can."""

    first: int
    last: int


def find_gaps(archive: Archive, *, after: int, until: int) -> list[Gap]:
    """Returns the gaps between a restorable index and a later snapshot.

    If old objects were removed, the range before the first snapshot does not count as a gap.
    """
    snapshots = [snapshot.last for snapshot in archive.snapshots() if snapshot.last <= until]
    runs = _runs_of(archive.pieces_between(after + 1, until))
    gaps, reach = [], runs.reach(after)
    for index in snapshots:
        if index > reach + 1:
            gaps.append(Gap(reach + 1, index - 1))
        reach = runs.reach(max(reach, index))
    if gaps and gaps[0].last + 1 == snapshots[0] and not archive.has_first_entry():
        del gaps[0]
    return gaps
