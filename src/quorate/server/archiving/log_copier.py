"""Lists the archive, adds the committed entries that it lacks, and holds those in the log."""

from functools import partial
from typing import NoReturn

from quorate.archive.archive import Archive
from quorate.archive.clock_offset import ClockComparison
from quorate.archive.names import writer_of
from quorate.archive.object_store import ArchiveError
from quorate.archive.piece_file import MAX_PIECE_ENTRIES, PieceContents
from quorate.archive.view import ArchiveListing, ArchiveView, Bookmark, list_end
from quorate.codec.origin import Origin
from quorate.node.node import Node
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us
from quorate.server.archiving.loss_watch import LossWatch

PIECE_BYTES = 4 * 1024 * 1024
"""The largest size of a piece, unless it is a single entry."""
MAX_HOLD_FOR_LOST_BYTES = 128 * 1024 * 1024
"""An archive that has disappeared may never come back, so `--archive-hold never` does not apply."""
_PAUSE_PER_PIECE_US = 100_000
"""The pause between two listings of all pieces after the newest snapshot grows by this much."""


class LogCopier:
    """Compares the log of one node with the archive. One of its coroutines runs at a time.

    The coroutines raise `ArchiveError`.

    Attributes:
        archive: the archive of the node's cluster.
        writer: what identifies this node in the names of objects.
        clock: supplies Unix times for the entries of feature level 1, which have none.
        view: what is known of the archive.
        is_writer: whether this node writes; `list` clears it if another one does.
    """

    def __init__(
        self, archive: Archive, node: Node, data_id: str, losses: LossWatch, *, hold_bytes: int
    ) -> None:
        self._losses = losses
        # Less than the limit, at which the entries for the present archive would be dropped too.
        self._hold_for_lost_bytes = min(hold_bytes, MAX_HOLD_FOR_LOST_BYTES) * 3 // 4
        self.archive = archive
        self.writer = writer_of(data_id)
        self.clock = ClockComparison(node.raft)
        self.view = ArchiveView()
        self.is_writer = False
        self._replica, self._raft = node.replica, node.raft
        self._bookmark: Bookmark | None = None
        self._logged_at_listing = 0
        self._listed_thoroughly_at_us = monotonic_us()
        self._compared_index = 0
        self._overview = node.overview
        self._labelled_as: Origin | None = None

    @property
    def has_listed(self) -> bool:
        return self._bookmark is not None

    @property
    def has_written(self) -> bool:
        """Whether no listing has seen the node's latest pieces yet."""
        return self.logged_index > self._logged_at_listing

    @property
    def logged_index(self) -> int:
        """The index up to which the archive needs nothing more from this node's log."""
        return self.view.logged_index(log_start=self._raft.log_start.index)

    @property
    def is_broken(self) -> bool:
        """Whether the archive needs a snapshot; see `ArchiveView.is_broken`."""
        return self.view.is_broken(log_start=self._raft.log_start.index)

    @property
    def has_full_piece(self) -> bool:
        """Whether a full piece is ready, so that waiting would only make the held log grow."""
        return self._raft.has_committed_more_than(PIECE_BYTES, after=self.logged_index)

    async def list(self) -> None:
        """Reads what other nodes have written."""
        logged_before = self.logged_index
        if await self._losses.check_return():
            self._bookmark = None
        listing = await self._list_end()
        if listing.is_whole:
            await self._losses.check_witnesses()
        view = self.view = self.view.with_listing(listing)
        if view.is_of_another_cluster(self._known_writers):
            self._refuse_other_cluster()
        if listing.is_whole:
            self._compared_index = 0
            await self._compare_histories()
            last, self._labelled_as = view.last_piece, None
            self.is_writer = self._raft.is_leader if last is None else last.writer == self.writer
        else:
            # Of two writers that are equally far, the one with the smaller name continues.
            writers = {p.writer for p in listing.pieces if p.last > self._logged_at_listing}
            if self.logged_index > logged_before or any(each < self.writer for each in writers):
                self.is_writer = False
        self._bookmark = view.bookmark(log_start=self._raft.log_start.index)
        self._logged_at_listing = self.logged_index
        self._losses.note_witnesses(self._bookmark)
        self._hold_log()
        await self._losses.check_known_gaps()
        await self._losses.follow(view)

    async def _list_end(self) -> ArchiveListing:
        now_us, log_start = monotonic_us(), self._raft.log_start.index
        pause_us = self.view.pieces_since_snapshot * _PAUSE_PER_PIECE_US
        is_thorough = now_us >= self._listed_thoroughly_at_us + pause_us
        if is_thorough:
            self._listed_thoroughly_at_us = now_us
        return await in_background(
            partial(
                list_end, self.archive, self._bookmark, log_start=log_start, is_thorough=is_thorough
            )
        )

    async def add_label(self) -> None:
        """Writes origin, label and marker if they may be missing; also tests a standby's access."""
        origin = self._overview.read_origin()
        if origin == self._labelled_as:
            return
        if origin.identity and not await in_background(partial(self.archive.claim, origin)):
            self._refuse_other_cluster()
        await in_background(self.archive.add_label)
        await self._losses.add_marker()
        self._labelled_as = origin

    async def write(self) -> None:
        """Adds the entries that are committed now."""
        assert self._bookmark is not None, "a listing comes first"
        await self._compare_histories()
        goal = self._raft.commit_index
        while (logged := self.logged_index) < goal:
            last = min(goal, logged + MAX_PIECE_ENTRIES)
            entries = self._raft.committed_entries(logged + 1, last, PIECE_BYTES)
            contents = PieceContents(entries, self.clock.offsets(first_term=entries[0].term))
            piece = await in_background(partial(self.archive.add_piece, contents, self.writer))
            self.view.add_piece(piece)
            self._compared_index = max(self._compared_index, piece.last)
            self._bookmark = self._bookmark.with_written(piece)
            self._losses.note_witnesses(self._bookmark)
            self._hold_log()

    def _hold_log(self) -> None:
        """Holds the entries that the archive lacks, or will lack when a lost share is back."""
        after, lost_after = self.logged_index, self._losses.lost_after
        if lost_after is not None and self._replica.raft_state_bytes <= self._hold_for_lost_bytes:
            after = min(after, max(lost_after, self._raft.log_start.index))
        self._replica.hold_log(after=after)

    async def _compare_histories(self) -> None:
        """Compares the latest entry that the archive and the node both have.

        A copy of a data directory has the same writer name as the original, so names are not
        enough.
        """
        raft, piece = self._raft, self.view.last_piece
        index = 0 if piece is None else min(piece.last, raft.commit_index)
        if index <= max(self._compared_index, raft.log_start.index):
            return
        own = raft.committed_entry(index)
        if await in_background(partial(self.archive.find_entry, index)) not in (None, own):
            self._refuse(
                f"{self.archive.location} has other entries than this node, as happens when a "
                "cluster runs on copies of data directories"
            )
        self._compared_index = index

    def _refuse_other_cluster(self) -> NoReturn:
        archive = self.archive
        self._refuse(
            f"another cluster with the id {archive.cluster_id} has written {archive.location}"
        )

    def _refuse(self, reason: str) -> NoReturn:
        """Forgets the archive, so that the next listing checks all of it again."""
        self.view, self._bookmark, self.is_writer = ArchiveView(), None, False
        raise ArchiveError(f"{reason}: move that archive away, or give another --archive")

    @property
    def _known_writers(self) -> set[str]:
        configuration = self._raft.configuration
        data_ids = (*(member.data_id for member in configuration.members), *configuration.removed)
        return set(map(writer_of, data_ids))
