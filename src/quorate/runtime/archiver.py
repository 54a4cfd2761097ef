"""Copies a node's committed entries and some of its snapshots into the archive (`--archive`).

One node *writes*, once a second. The others *stand by*: they list the archive every few seconds,
and begin to write if it lacks entries that they had at the listing before. A writer that finds
pieces of another node stands by again. Two writers do no harm, so no lease or lock is needed, and
the leader may be of a release that knows no archive.

The store is used in threads, and no failure of it stops the node.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from quorate.archive.archive import Archive
from quorate.archive.clock_offset import ClockOffset
from quorate.archive.errors import DamageError
from quorate.archive.names import ArchivedSnapshot, format_date, writer_of
from quorate.archive.object_store import ArchiveError, ObjectStore
from quorate.archive.piece_file import PieceContents
from quorate.archive.retention import remove_old
from quorate.archive.view import ArchiveView, Bookmark, list_end
from quorate.node.node import Node
from quorate.node.status import ArchiveStatus
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.runtime.process_setup import report_failure
from quorate.storage.disk import File
from quorate.storage.errors import StorageError
from quorate.storage.store import Store

log = logging.getLogger("quorate")

PIECE_BYTES = 4 * 1024 * 1024
PIECE_ENTRIES = 10_000
"""A piece has no more, unless it is a single entry."""
IDLE_LISTING_S = 60.0
"""Without new entries, a node notices after this time that the archive has lost its end."""
FINAL_WRITE_TIMEOUT_S = 3.0
"""How long a stopping node tries to archive its last entries."""

_SLOW_UPLOAD_BYTES_PER_S = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """Where and how often a node archives.

    Attributes:
        store: has a folder for each cluster.
        keep_ms: moments of this age stay restorable; None to remove nothing.
        write_s: between two writes of the writer.
        standby_s: how long another node leaves entries to the writer, and waits after a failure.
    """

    store: ObjectStore
    keep_ms: int | None = None
    write_s: float = 1.0
    standby_s: float = 5.0


class Archiver:
    """Keeps the archive up to date with one node, between `start` and `stop`.

    Args:
        settings: of the archive.
        node: its log is read and held.
        store: its data directory.
    """

    def __init__(self, settings: ArchiveSettings, node: Node, store: Store) -> None:
        self._settings = settings
        self._archive = Archive(settings.store, store.identity.cluster_id)
        self._replica, self._raft = node.replica, node.raft
        self._snapshots = store.snapshots
        self._data_id = store.identity.data_id
        self._writer = writer_of(self._data_id)
        # Nodes that stand by wait for different times, so that one takes over.
        self._patience_s = settings.standby_s * (1 + (node.raft.me - 1) % 5 / 10)
        self._view = ArchiveView()
        self._bookmark: Bookmark | None = None
        self._is_writer = self._has_label = False
        self._listed_at = self._complete_at = self._unbroken_at = self._may_copy_at = _now_s()
        self._logged_at_listing = 0
        self._clock = ClockOffset(node.raft)
        self._troubles = {"log": "", "snapshot": ""}
        self._task: asyncio.Task[None]
        self._copying: asyncio.Task[None] | None = None
        node.overview.describe_archive = self.status

    def start(self) -> None:
        log.info("it archives to %s", self._archive.location)
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(report_failure)

    async def stop(self, *, writes_rest: bool) -> None:
        """Ends the work, after a short attempt to archive the last entries if that is wanted."""
        self._task.cancel()
        if writes_rest and self._is_member and self._is_behind:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FINAL_WRITE_TIMEOUT_S):
                    await self._attempt("log", self._last_round)
            if self._is_behind:
                restorable = self._view.restorable_index
                log.warning("ending before the archive has the entries after %d", restorable)
        if self._copying is not None:
            self._copying.cancel()

    def status(self) -> ArchiveStatus:
        return ArchiveStatus(
            location=self._archive.location,
            restorable_index=self._view.restorable_index,
            lag_ms=round((_now_s() - self._complete_at) * 1000) if self._is_behind else 0,
            is_writer=self._is_writer,
            trouble=self._troubles["log"] or self._troubles["snapshot"],
        )

    # ------------------------------------------------------------------ rounds

    async def _run(self) -> None:
        while True:
            if not self._is_member or (self._bookmark is None and not self._is_up_to_date):
                pause_s = self._settings.write_s / 10
            elif await self._attempt("log", self._round):
                pause_s = self._settings.write_s
            else:
                pause_s = self._patience_s
            await asyncio.sleep(pause_s)

    async def _attempt(self, subject: str, work: Callable[[], Awaitable[None]]) -> bool:
        """Does some work; returns whether it has succeeded, and logs when that changes."""
        trouble = ""
        try:
            await work()
        except (ArchiveError, StorageError) as error:
            trouble = str(error)
        except (
            Exception
        ) as error:  # the store's library may raise anything; clients must not suffer
            trouble = f"unexpected failure: {error!r}"
            if not self._troubles[subject]:
                log.exception("the archive has failed unexpectedly")
        if trouble and not self._troubles[subject]:
            log.warning("the %s cannot be archived; the node tries again: %s", subject, trouble)
        elif self._troubles[subject] and not trouble:
            log.info("the %s can be archived again", subject)
        self._troubles[subject] = trouble
        return not trouble

    async def _round(self) -> None:
        began_at, due = _now_s(), self._raft.commit_index
        self._clock.measure(monotonic_us(), wall_clock_ms())
        if self._bookmark is None or began_at >= self._listed_at + IDLE_LISTING_S:
            await self._list()
        if self._logged_index < due or self._is_broken:
            if not self._is_writer:
                await asyncio.sleep(self._patience_s)
                await self._list()
                if self._logged_index < due:
                    self._is_writer = True
                    log.info(
                        "this node writes the archive from index %d on", self._logged_index + 1
                    )
            elif _now_s() >= self._listed_at + 2 * self._settings.standby_s:
                await self._list()
        await self._write()
        if self._view.restorable_index >= due:
            self._complete_at = began_at

    async def _last_round(self) -> None:
        self._clock.measure(monotonic_us(), wall_clock_ms())
        await self._list()
        self._is_writer = True
        await self._write()
        if self._is_broken and self._copying is not None:
            await self._copying

    async def _list(self) -> None:
        """Takes in what other nodes have written, and stands by if one of them writes."""
        bookmark, logged_before = self._bookmark, self._logged_index
        listing = await in_background(
            partial(list_end, self._archive, bookmark, log_start=self._log_start)
        )
        view = self._view = self._view.with_listing(listing)
        if view.is_of_another_cluster(self._known_writers):
            self._view, self._bookmark, self._is_writer = ArchiveView(), None, False
            raise ArchiveError(
                f"another cluster with the id {self._archive.cluster_id} has written "
                f"{self._archive.location}: move that archive away, or give another --archive"
            )
        if listing.is_whole:
            last, self._has_label = view.last_piece, False
            self._is_writer = self._raft.is_leader if last is None else last.writer == self._writer
        else:
            rivals = {p.writer for p in listing.pieces if p.last > self._logged_at_listing}
            if self._logged_index > logged_before or min(rivals, default="~") < self._writer:
                self._is_writer = False
        self._bookmark, self._listed_at = view.bookmark(log_start=self._log_start), _now_s()
        self._logged_at_listing = self._logged_index
        self._replica.hold_log(after=self._logged_index)

    # ------------------------------------------------------------------ writing

    async def _write(self) -> None:
        """Writes the log, and then begins to copy a snapshot, so that none is ahead of the log."""
        if self._is_snapshot_due():
            _, name, file = self._snapshots.open_newest()
            try:
                await self._write_log()
            except BaseException:
                file.close()
                raise
            self._copying = asyncio.create_task(self._copy(file, name))
        elif self._is_writer:
            await self._write_log()

    async def _write_log(self) -> None:
        if not self._has_label:
            await in_background(self._archive.add_label)
            self._has_label = True
        goal = self._raft.commit_index
        while (logged := self._logged_index) < goal:
            last = min(goal, logged + PIECE_ENTRIES)
            entries = self._raft.committed_entries(logged + 1, last, PIECE_BYTES)
            contents = PieceContents(entries, self._clock.offset_ms)
            piece = await in_background(partial(self._archive.add_piece, contents, self._writer))
            self._view.add_piece(piece)
            self._bookmark = self._bookmark and self._bookmark.with_written(piece)
            self._replica.hold_log(after=self._logged_index)

    def _is_snapshot_due(self) -> bool:
        """Decides whether to copy the newest snapshot; requests one if the archive needs that."""
        now, newest, view = _now_s(), self._snapshots.newest, self._view
        if not self._is_broken:
            self._unbroken_at = now
            if not self._is_writer:  # a copy that has failed here is the writer's business now
                self._troubles["snapshot"] = ""
        if self._copying is not None or now < self._may_copy_at:
            return False
        if not self._is_writer:  # without new entries, nothing shows whether the writer has died
            copy_s = 0 if newest is None else newest.size / _SLOW_UPLOAD_BYTES_PER_S
            if now < self._unbroken_at + 2 * self._patience_s + copy_s:
                return False
        if newest is not None and view.takes_snapshot(
            index=newest.metadata.index, size=newest.size, log_start=self._log_start
        ):
            return True
        if view.has_many_pieces:
            self._request_snapshot()
        return False

    def _request_snapshot(self) -> None:
        taker = self._replica.taker
        if taker.snapshot_under_way is None and not taker.has_failed:
            self._replica.request_snapshot()

    async def _copy(self, file: File, name: str) -> None:
        if not await self._attempt("snapshot", partial(self._add_snapshot, file, name)):
            self._may_copy_at = _now_s() + 2 * self._patience_s
        self._copying = None

    async def _add_snapshot(self, file: File, name: str) -> None:
        was_broken, restorable = self._is_broken, self._view.restorable_index
        offset_ms = self._clock.offset_ms

        def add() -> ArchivedSnapshot:
            with contextlib.closing(file):
                return self._archive.add_snapshot(
                    file, name, self._writer, clock_offset_ms=offset_ms
                )

        try:
            snapshot = await in_background(add)
        except DamageError:
            self._request_snapshot()
            raise
        self._view.add_snapshot(snapshot)
        if was_broken and restorable:
            log.warning(
                "the archive begins again with a snapshot of index %d: this node did not have the "
                "entries after %d. `quorate verify` shows whether a gap remains",
                snapshot.last,
                restorable,
            )
        keep_ms = self._settings.keep_ms
        if keep_ms is not None:
            first = await in_background(partial(remove_old, self._archive, keep_ms=keep_ms))
            if first is not None:
                log.info("the archive's moments before %s are removed", format_date(first.date_ms))

    # ------------------------------------------------------------------ the node

    @property
    def _log_start(self) -> int:
        return self._raft.log_start.index

    @property
    def _logged_index(self) -> int:
        return self._view.logged_index(log_start=self._log_start)

    @property
    def _is_behind(self) -> bool:
        return self._view.restorable_index < self._raft.commit_index

    @property
    def _is_broken(self) -> bool:
        return self._view.is_broken(log_start=self._log_start)

    @property
    def _is_member(self) -> bool:
        """Whether other nodes can tell this node's objects from those of another cluster."""
        committed = self._raft.membership.committed
        return committed is not None and any(m.data_id == self._data_id for m in committed.members)

    @property
    def _is_up_to_date(self) -> bool:
        """Whether this node knows the nodes that have written the archive while it was down."""
        return self._raft.has_committed_in_term and self._raft.leader is not None

    @property
    def _known_writers(self) -> set[str]:
        configuration = self._raft.configuration
        data_ids = (*(member.data_id for member in configuration.members), *configuration.removed)
        return set(map(writer_of, data_ids))


def _now_s() -> float:
    return monotonic_us() / 1e6
