"""Copies a node's snapshot into the archive while the log goes on, and removes old objects."""

import asyncio
import contextlib
import logging
from functools import partial

from quorate.archive.errors import DamageError
from quorate.archive.names import ArchivedSnapshot, format_date
from quorate.archive.retention import remove_old
from quorate.node.node import Node
from quorate.runtime.background import in_background
from quorate.server.archiving.log_copier import LogCopier
from quorate.server.archiving.repeated_work import RepeatedWork
from quorate.server.archiving.settings import STANDBY_S
from quorate.storage.disk import File
from quorate.storage.snapshots import Snapshots

log = logging.getLogger("quorate")

_PAUSE_S = 2 * STANDBY_S
_SLOW_COPY_BYTES_PER_S = 1024 * 1024
"""A standby waits as long as the writer would need for a copy at this speed."""


class SnapshotCopier:
    """Copies one snapshot at a time.

    Args:
        log_copier: supplies the archive and the current view of it.
        node: takes snapshots.
        snapshots: the snapshots on the node's disk.
        keep_ms: points in time of this age stay restorable; None to remove nothing.

    Attributes:
        task: the copy that is under way.
        copies: the attempts to copy a snapshot.
        removals: the attempts to remove old objects.
    """

    def __init__(
        self, log_copier: LogCopier, node: Node, snapshots: Snapshots, *, keep_ms: int | None
    ) -> None:
        self.task: asyncio.Task[None] | None = None
        self._log = log_copier
        self._replica = node.replica
        self._snapshots = snapshots
        self._keep_ms = keep_ms
        self.copies = RepeatedWork("snapshot")
        self.removals = RepeatedWork("removal")
        self._broken_since_s: float | None = None

    async def begin_if_due(self, now_s: float) -> None:
        """Begins a copy if the archive needs one, or has the node take a snapshot for it."""
        if self.task is not None or not self._is_own_duty(now_s):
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

    def _is_own_duty(self, now_s: float) -> bool:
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
        return self._log.is_writer or now_s >= self._broken_since_s + _PAUSE_S + copy_s

    def _request_snapshot(self) -> None:
        taker = self._replica.taker
        if taker.snapshot_under_way is None and not taker.has_failed:
            self._replica.request_snapshot()

    async def _copy_and_remove(self, file: File, name: str) -> None:
        if not await self.copies.run(self._copy(file, name)):
            await asyncio.sleep(_PAUSE_S)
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
                "the archive begins again with a snapshot of index %d: this node did not have the "
                "entries after %d. `quorate verify` shows whether a gap remains",
                snapshot.last,
                broken_after,
            )

    async def _remove_old(self, keep_ms: int) -> None:
        first = await in_background(partial(remove_old, self._log.archive, keep_ms=keep_ms))
        if first is not None:
            log.info("the archive's moments before %s are removed", format_date(first.date_ms))
