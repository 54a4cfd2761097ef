"""Copies a node's log and snapshots into the archive, on the schedule set by `archiver`.

`LogCopier` lists the archive and uploads the missing committed entries, in objects called *pieces*.
It retains entries in the node's log until they are archived. `SnapshotCopier` uploads a snapshot
while log uploads continue, and removes old objects.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable
from functools import partial
from typing import NoReturn

from quorate.archive.archive import Archive, remove_old
from quorate.archive.contents import MAX_PIECE_ENTRIES, ClockComparison, DamageError, PieceContents
from quorate.archive.names import ArchivedSnapshot, format_date, writer_of
from quorate.archive.object_store import ArchiveError
from quorate.archive.view import ArchiveListing, ArchiveView, Bookmark, list_end
from quorate.codec.origin import Origin
from quorate.node.node import Node
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us
from quorate.server.archiving.losses import LossWatch
from quorate.storage.disk import File
from quorate.storage.errors import StorageError
from quorate.storage.snapshots import Snapshots

PIECE_BYTES = 4 * 1024 * 1024
"""The maximum size of a piece, unless it contains only one entry."""
MAX_HOLD_FOR_LOST_BYTES = 128 * 1024 * 1024
"""Limits the log retained for an archive that has disappeared.

The archive may never come back, so this applies even with `--archive-hold never`.
"""
_PAUSE_PER_PIECE_US = 100_000
"""The pause between thorough listings, per piece since the newest snapshot."""
STANDBY_S = 5.0
"""The minimum time that a standby waits for the writer, at the default period.

This is also how long the writer pauses after a failure.
"""

_SNAPSHOT_PAUSE_S = 2 * STANDBY_S
_SLOW_COPY_BYTES_PER_S = 1024 * 1024
"""The upload speed that a standby assumes when it waits for the writer to copy a snapshot."""

log = logging.getLogger("quorate")


class LogCopier:
    """Compares one node's log with the archive, and uploads the missing entries.

    Only one of the coroutines may run at a time. They raise `ArchiveError`.
    """

    def __init__(
        self, archive: Archive, node: Node, data_id: str, losses: LossWatch, *, hold_bytes: int
    ) -> None:
        self._losses = losses
        # Stay below the hold limit. Reaching it would also drop entries that the current archive
        # needs.
        self._hold_for_lost_bytes = min(hold_bytes, MAX_HOLD_FOR_LOST_BYTES) * 3 // 4
        self.archive = archive
        self.writer = writer_of(data_id)
        """This node's identifier in object names."""
        self.clock = ClockComparison(node.raft)
        """Supplies Unix times for the entries of feature level 1, which have none."""
        self.view = ArchiveView()
        """What is known of the archive."""
        self.is_writer = False
        """Whether this node is the writer. `list` clears this when it finds another writer."""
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
        """Whether this node has written pieces since the last listing."""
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
            # If two writers have reached the same index, the one with the smaller name continues.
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
        """Retains the entries that the archive lacks, or would lack if a lost share came back."""
        after, lost_after = self.logged_index, self._losses.lost_after
        if lost_after is not None:
            lost_after = max(lost_after, self._raft.log_start.index)
            if not self._raft.has_committed_more_than(self._hold_for_lost_bytes, after=lost_after):
                after = min(after, lost_after)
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


class SnapshotCopier:
    """Copies one snapshot at a time."""

    def __init__(
        self, log_copier: LogCopier, node: Node, snapshots: Snapshots, *, keep_ms: int | None
    ) -> None:
        self.task: asyncio.Task[None] | None = None
        """The upload in progress, if any."""
        self._log = log_copier
        self._replica = node.replica
        self._snapshots = snapshots
        self._keep_ms = keep_ms
        self.copies = RepeatedWork("snapshot")
        self.removals = RepeatedWork("removal")
        """The attempts to remove objects that no point in time within `keep_ms` needs."""
        self._broken_since_s: float | None = None

    async def begin_if_due(self, now_s: float) -> None:
        """Starts an upload if the archive needs a snapshot, or asks the node to take one."""
        if self.task is not None or not self._is_responsible(now_s):
            return
        newest, view = self._snapshots.newest, self._log.view
        log_start = self._replica.raft.log_start.index
        if newest is not None and view.takes_snapshot(
            index=newest.metadata.index, size=newest.size, log_start=log_start
        ):
            _, name, file = self._snapshots.open_newest()
            try:
                await self._log.write()  # a snapshot ahead of the log would look like a gap
            except BaseException:
                file.close()
                raise
            self.task = asyncio.create_task(self._copy_and_remove(file, name))
        elif view.has_many_pieces:
            self._request_snapshot()

    def _is_responsible(self, now_s: float) -> bool:
        """Whether this node is the writer, or has waited too long for the writer's snapshot.

        Without new entries, no node would otherwise notice that the writer has failed.
        """
        if not self._log.is_broken:
            self._broken_since_s = None
            if not self._log.is_writer:
                self.copies.error = self.removals.error = ""
            return self._log.is_writer
        if self._broken_since_s is None:
            self._broken_since_s = now_s
        newest = self._snapshots.newest
        copy_s = 0 if newest is None else newest.size / _SLOW_COPY_BYTES_PER_S
        return self._log.is_writer or now_s >= self._broken_since_s + _SNAPSHOT_PAUSE_S + copy_s

    def _request_snapshot(self) -> None:
        taker = self._replica.taker
        if taker.snapshot_under_way is None and not taker.has_failed:
            self._replica.request_snapshot()

    async def _copy_and_remove(self, file: File, name: str) -> None:
        if not await self.copies.run(self._copy(file, name)):
            await asyncio.sleep(_SNAPSHOT_PAUSE_S)
        elif self._keep_ms is not None:
            await self.removals.run(self._remove_old(self._keep_ms))
        self.task = None

    async def _copy(self, file: File, name: str) -> None:
        archive, writer, offsets = self._log.archive, self._log.writer, self._log.clock.offsets()
        broken_after = self._log.view.restorable_index if self._log.is_broken else 0

        def add() -> ArchivedSnapshot:
            with contextlib.closing(file):
                return archive.add_snapshot(file, name, writer, offsets)

        try:
            snapshot = await in_background(add)
        except DamageError:
            self._request_snapshot()
            raise
        self._log.view.add_snapshot(snapshot)
        if 0 < broken_after < snapshot.last:  # else the gap has opened since the file was chosen
            log.warning(
                "the archive starts over with a snapshot of index %d: this node did not have the "
                "entries after %d. `quorate verify` shows whether a gap remains",
                snapshot.last,
                broken_after,
            )

    async def _remove_old(self, keep_ms: int) -> None:
        first = await in_background(partial(remove_old, self._log.archive, keep_ms=keep_ms))
        if first is not None:
            log.info("removed the archive's history before %s", format_date(first.date_ms))


class RepeatedWork:
    """Tracks one kind of work that is retried until it succeeds. Failures become findings."""

    def __init__(self, name: str) -> None:
        self.name = name
        """As in `ArchiveStatus.failed_work`."""
        self.error = ""
        """Why the last attempt failed; empty if it succeeded."""

    async def run(self, work: Awaitable[None]) -> bool:
        """Runs one attempt, and returns whether it succeeded."""
        is_first_failure = not self.error
        try:
            await work
        except (ArchiveError, StorageError) as error:
            self.error = str(error)
        except Exception as error:  # the store's library may raise anything; keep serving
            self.error = f"unexpected failure: {error!r}"
            if is_first_failure:
                log.exception("the node cannot archive, and will try again")
        else:
            self.error = ""
        return not self.error
