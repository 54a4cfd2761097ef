"""Reads and writes snapshots in a dedicated thread, concurrently with log writes.

Snapshots are large and not urgent. The event loop only creates and restores them in small parts. If
the disk is full, the node logs a warning, keeps its previous snapshot and continues.

The thread runs at normal priority. At a lower priority it could be descheduled while holding the
GIL, which would block the event loop.

Backups read their snapshot in yet another thread, so they delay neither clients nor snapshots. An
unreadable snapshot fails the backup, but does not stop the node.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.node.backup_tasks import BackupFailed, BackupResult, BackupTask, BackupTaskRunner
from quorate.raft.ready import ChunkToSend, Envelope, ReceivedChunk
from quorate.runtime.clock import wall_clock_ms
from quorate.server.disk.disk_thread import DiskThread
from quorate.server.disk.restoring import Restorer, SectionReader
from quorate.storage.errors import CorruptionError, DiskFullError, StorageError
from quorate.storage.snapshots import (
    SnapshotPart,
    Snapshots,
    StoredSnapshot,
    read_chunk,
    write_chunk,
)
from quorate.storage.store import Store

FULL_DISK_PERIOD_S = 10.0
"""Limits how often a full disk is logged while the leader keeps resending its snapshot."""

log = logging.getLogger("quorate")


class SnapshotListener(Protocol):
    """Receives the results of the worker. The driver implements it."""

    def part_written(self, stored: StoredSnapshot | None) -> None:
        """Handles a written part; `stored` is the snapshot if that was its last part."""

    def part_failed(self) -> None:
        """Handles a part for which there was no space."""

    def chunk_read(self, envelope: Envelope | None) -> None:
        """Handles a piece of a snapshot for a follower; None if that snapshot was removed."""

    def snapshot_damaged(self, index: int) -> None:
        """Reports that the snapshot ending at `index` is damaged and cannot be sent."""

    def chunk_written(self, chunk: ReceivedChunk, next_offset: int) -> None:
        """Handles a written piece of the leader's snapshot."""

    def sections_read(self, sections: list[bytes]) -> bool:
        """Restores the next sections (an empty list at the end); returns whether to read more."""


class SnapshotWorker:
    """Reads and writes the snapshots of one store.

    Args:
        files: the store's snapshots; only this object may use them from now on.
        on_failure: called with a storage error. Nothing may be acknowledged after that.
    """

    def __init__(
        self,
        files: Snapshots,
        loop: asyncio.AbstractEventLoop,
        *,
        on_failure: Callable[[StorageError], None],
        on_warning: Callable[[str], None],
    ) -> None:
        self._files = files
        self._loop = loop
        self._on_warning = on_warning
        self._thread = DiskThread(loop, "snapshots", on_failure=on_failure)
        self._listener: SnapshotListener
        self._restorer = Restorer()
        self._is_own_ending = False
        self._is_received_ending = False
        self._quiet_until_s = 0.0

    def start(self, listener: SnapshotListener) -> None:
        """Accepts work from now on."""
        self._listener = listener

    def write(self, part: SnapshotPart) -> None:
        """Writes a part of a snapshot that this node takes."""
        self._is_own_ending = part.is_last
        self._thread.do(partial(self._write, part), self._written)

    def read(self, chunk: ChunkToSend) -> None:
        """Reads a piece of a snapshot for a follower."""
        self._thread.do(partial(self._read, chunk), partial(self._was_read, chunk))

    def receive(self, chunk: ReceivedChunk) -> None:
        """Writes a piece of the leader's snapshot."""
        request = chunk.request
        self._is_received_ending = request.offset + len(request.data) == request.size
        self._thread.do(partial(self._receive, chunk), partial(self._received, chunk))

    def restore(self) -> None:
        """Reads the newest snapshot, a few sections at a time.

        An earlier restoration that is still under way stops.
        """
        self._read_sections(self._restorer.begin())

    def is_deleting(self) -> bool:
        """Whether a snapshot is being completed, which deletes an older one."""
        return self._is_own_ending or self._is_received_ending

    def measure_wait_ms(self) -> int:
        """Returns how long the current disk operation has taken; 0 if there is none."""
        return self._thread.measure_wait_ms()

    def close(self) -> None:
        """Waits for the work in progress, and drops its result."""
        self._restorer.stop()  # a restore may be paused
        self._thread.close()

    def _write(self, part: SnapshotPart) -> StoredSnapshot | DiskFullError | None:
        try:
            return self._files.write(part)
        except DiskFullError as error:
            return error

    def _written(self, result: StoredSnapshot | DiskFullError | None) -> None:
        self._is_own_ending = False
        if isinstance(result, DiskFullError):
            self._listener.part_failed()  # the node reports it as a finding
        else:
            self._listener.part_written(result)

    def _read(self, chunk: ChunkToSend) -> Envelope | CorruptionError | None:
        try:
            return read_chunk(self._files, chunk)
        except CorruptionError as error:
            return error

    def _was_read(self, chunk: ChunkToSend, result: Envelope | CorruptionError | None) -> None:
        if isinstance(result, CorruptionError):
            self._on_warning(
                f"{result.file} is damaged at byte {result.offset}: {result.reason}. It cannot be "
                "sent to a follower; another snapshot is taken in its place. Check the disk"
            )
            self._listener.snapshot_damaged(chunk.request.snapshot.index)
        else:
            self._listener.chunk_read(result)

    def _receive(self, chunk: ReceivedChunk) -> int | DiskFullError:
        try:
            return write_chunk(self._files, chunk)
        except DiskFullError as error:
            return error

    def _received(self, chunk: ReceivedChunk, result: int | DiskFullError) -> None:
        self._is_received_ending = False
        if isinstance(result, DiskFullError):
            if self._loop.time() >= self._quiet_until_s:
                self._quiet_until_s = self._loop.time() + FULL_DISK_PERIOD_S
                self._on_warning(f"the leader's snapshot cannot be stored: {result}")
            result = 0
        self._restorer.chunk_written(chunk, result, self._now_us())
        self._listener.chunk_written(chunk, result)

    def _read_sections(self, reader: SectionReader) -> None:
        self._thread.do(partial(reader.read, self._files), partial(self._report_sections, reader))

    def _report_sections(self, reader: SectionReader, batch: list[bytes] | None) -> None:
        if self._restorer.deliver(reader, batch, self._listener.sections_read):
            self._continue_restore(reader)

    def _continue_restore(self, reader: SectionReader) -> None:
        if not self._restorer.is_current(reader):
            return
        if pause_us := self._restorer.pause_us(self._now_us()):
            self._loop.call_later(pause_us / 1e6, self._continue_restore, reader)
        else:
            self._read_sections(reader)

    def _now_us(self) -> int:
        return round(self._loop.time() * 1e6)


class BackupWorker:
    """Runs the file operations for a node's backups. Call it from the event loop."""

    def __init__(self, store: Store, loop: asyncio.AbstractEventLoop) -> None:
        self._runner = BackupTaskRunner(store)
        self._thread = DiskThread(loop, "backup", on_failure=_log_failed_backup)

    def do(self, task: BackupTask, report: Callable[[BackupResult], None]) -> None:
        """Queues an operation, and calls `report` with its result on the event loop."""
        self._thread.do(partial(self._work, task), report)

    def close(self) -> None:
        """Waits for the work in progress, drops its result, and closes the snapshot."""
        self._thread.close()
        self._runner.close()

    def _work(self, task: BackupTask) -> BackupResult:
        try:
            return self._runner.do(task, date_s=wall_clock_ms() // 1000)
        except StorageError as error:
            _log_failed_backup(error)
            return BackupFailed(task.number)


def _log_failed_backup(error: StorageError) -> None:
    cause = str(error)
    if isinstance(error, CorruptionError):  # its message assumes that the node must stop
        cause = f"{error.file} is damaged at byte {error.offset}: {error.reason}. Check the disk"
    log.warning("a backup has failed: %s", cause)
