"""Decides which node writes to the archive, and when each node lists the archive's contents.

One node, the *writer*, uploads new entries once per period. The other nodes are *standbys* and list
the archive less often. A standby takes over if, after a wait, the archive still lacks entries that
were committed before the wait. A writer that finds another node's uploads becomes a standby again.

Two simultaneous writers do no harm, so no lease or lock is needed. The writer need not be the
leader, because the leader may have been started without an archive.
"""

import asyncio
import contextlib
import logging
import sys

from quorate.archive.archive import Archive
from quorate.node.node import Node
from quorate.protocol.status import ArchiveStatus
from quorate.runtime.background import report_failure
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.archiving.copiers import STANDBY_S, LogCopier, RepeatedWork, SnapshotCopier
from quorate.server.archiving.losses import LossWatch, MemoryKeeper
from quorate.server.config import DEFAULT_ARCHIVE_PERIOD_S, ArchiveSettings
from quorate.storage.store import Store

WRITER_LISTING_S = 10.0
"""How often the writer lists the archive, to detect a second writer or lost recent objects."""
IDLE_LISTING_S = 60.0
"""How often an idle node lists an archive in a bucket, where each request costs money."""
FINAL_WRITE_TIMEOUT_S = 3.0
"""How long a stopping node tries to archive its last entries."""

_POLL_S = 0.1

log = logging.getLogger("quorate")


class Archiver:
    """Archives one node's data, between `start` and `stop`."""

    def __init__(
        self, settings: ArchiveSettings, node: Node, store: Store, keeper: MemoryKeeper
    ) -> None:
        self._node = node
        self._raft = node.raft
        self._data_id = store.identity.data_id
        archive = Archive(settings.store, store.identity.cluster_id)
        self._keeper = keeper
        keeper.use_location(archive.location)
        self._losses = LossWatch(archive, keeper, keep_ms=settings.keep_ms)
        self._log = LogCopier(
            archive, node, self._data_id, self._losses, hold_bytes=settings.hold_bytes
        )
        self._snapshots = SnapshotCopier(self._log, node, store.snapshots, keep_ms=settings.keep_ms)
        self._rounds = RepeatedWork("log")
        self._period_s = settings.period_s
        # Nodes wait for different times, so that only one takes over.
        self._standby_s = STANDBY_S * (1 + (node.raft.me - 1) % 5 / 10)
        is_bucket = "://" in settings.store.location("")
        self._idle_listing_s = IDLE_LISTING_S if is_bucket else WRITER_LISTING_S
        self._listed_at_s = self._complete_at_s = _now_s()
        self._task: asyncio.Task[None]

    def start(self) -> None:
        log.info("archiving to %s", self._log.archive.location)
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(report_failure)

    async def stop(self, *, writes_rest: bool) -> None:
        """Stops archiving. With `writes_rest`, first tries briefly to write the last entries."""
        self._task.cancel()
        if writes_rest and self._is_member and self._is_behind:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FINAL_WRITE_TIMEOUT_S):
                    await self._rounds.run(self._last_round())
            if self._is_behind:
                restorable = self._log.view.restorable_index
                log.warning("stopping before the archive has the entries after %d", restorable)
        if self._snapshots.task is not None:
            self._snapshots.task.cancel()

    def status(self) -> ArchiveStatus:
        memory = self._keeper.memory
        kinds = (self._rounds, self._snapshots.copies, self._snapshots.removals)
        failed = next((each for each in kinds if each.error), self._rounds)
        return ArchiveStatus(
            location=self._log.archive.location,
            restorable_index=self._log.view.restorable_index,
            lag_ms=round((_now_s() - self._complete_at_s) * 1000) if self._is_behind else 0,
            is_writer=self._log.is_writer,
            trouble=failed.error,
            failed_work=failed.name,
            lost_index=0 if memory.loss is None else memory.loss.last_index,
            gaps=memory.gaps,
            period_ms=round(self._period_s * 1000),
        )

    async def _run(self) -> None:
        while not self._is_quarantined:
            if not self._is_member or not (self._log.has_listed or self._knows_writers):
                if self._raft.leader is None:  # this lag is not caused by the store
                    self._complete_at_s = _now_s()
                await asyncio.sleep(_POLL_S)
            elif await self._rounds.run(self._round()):
                await self._wait_for_entries()
            else:
                await asyncio.sleep(STANDBY_S if self._log.is_writer else self._standby_s)
        self._log.is_writer = False
        self._node.replica.hold_log(after=sys.maxsize)

    async def _wait_for_entries(self) -> None:
        until_s = _now_s() + (self._period_s if self._log.is_writer else DEFAULT_ARCHIVE_PERIOD_S)
        while _now_s() < until_s:
            await asyncio.sleep(_POLL_S)
            if self._log.is_writer and self._log.has_full_piece:
                return

    async def _round(self) -> None:
        copier, began_at_s, due = self._log, _now_s(), self._raft.commit_index
        copier.clock.measure(monotonic_us(), wall_clock_ms())
        has_work = copier.logged_index < due or copier.is_broken or copier.has_written
        period_s = WRITER_LISTING_S if has_work and copier.is_writer else self._idle_listing_s
        period_s = min(period_s, self._losses.recheck_s)
        if not copier.has_listed or began_at_s >= self._listed_at_s + period_s:
            await self._list()
        if not copier.is_writer and (copier.logged_index < due or copier.is_broken):
            if self._rounds.error:  # the pause after the failure gave the writer enough time
                await self._list()
            elif copier.logged_index >= min(due, copier.view.last_index):
                # Otherwise the writer has skipped entries that it did not have.
                await self._wait_for_writer(due)
            if copier.logged_index < due:
                copier.is_writer = True
                log.info("this node archives from index %d onwards", copier.logged_index + 1)
        await self._write()
        await self._losses.follow(copier.view)
        if copier.view.restorable_index >= due:
            self._complete_at_s = began_at_s

    async def _wait_for_writer(self, due: int) -> None:
        """Waits until a listing shows index `due`, or until the writer is overdue.

        A full piece is due immediately, regardless of the period. If the standby waited a long
        period for it, the retained log would outgrow its limit and a takeover would leave a gap.
        """
        copier = self._log
        left_s = self._standby_s + (self._period_s - DEFAULT_ARCHIVE_PERIOD_S)
        while left_s > 0:
            is_piece_due, pause_s = copier.has_full_piece, min(left_s, self._standby_s)
            await asyncio.sleep(pause_s)
            left_s -= pause_s
            if is_piece_due or left_s <= 0:
                logged_before = copier.logged_index
                await self._list()
                if not logged_before < copier.logged_index < due:
                    return

    async def _last_round(self) -> None:
        await self._list()
        self._log.is_writer = True
        await self._write()
        if self._log.is_broken and self._snapshots.task is not None:
            await self._snapshots.task

    async def _list(self) -> None:
        await self._log.list()
        self._listed_at_s = _now_s()

    async def _write(self) -> None:
        if self._is_quarantined:  # a quarantine may have started during this round
            return
        # A term may have begun during the wait and the listing.
        self._log.clock.measure(monotonic_us(), wall_clock_ms())
        await self._log.add_label()
        await self._snapshots.begin_if_due(_now_s())
        if self._log.is_writer:
            await self._log.write()

    @property
    def _is_behind(self) -> bool:
        is_behind = self._log.view.restorable_index < self._raft.commit_index
        return is_behind and not self._is_quarantined

    @property
    def _is_quarantined(self) -> bool:
        """Whether this node's state may be wrong, so that it must leave archiving to the others."""
        return self._node.overview.serving.quarantine is not None

    @property
    def _is_member(self) -> bool:
        """Whether this node is a committed member, so that other nodes recognise its objects."""
        committed = self._raft.membership.committed
        return committed is not None and any(m.data_id == self._data_id for m in committed.members)

    @property
    def _knows_writers(self) -> bool:
        """Whether this node has heard of the members that have joined while it was down."""
        return self._raft.has_committed_in_term and self._raft.leader is not None


def _now_s() -> float:
    return monotonic_us() / 1e6
