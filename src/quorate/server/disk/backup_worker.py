"""Reads the snapshot of a backup in a thread of its own, so that no client or snapshot waits.

A snapshot that cannot be read fails the backup, but does not stop the node.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from quorate.node.backup_jobs import BackupFailed, BackupJob, BackupJobs, BackupResult
from quorate.runtime.clock import wall_clock_ms
from quorate.server.disk.disk_thread import DiskThread
from quorate.storage.errors import CorruptionError, StorageError
from quorate.storage.store import Store

log = logging.getLogger("quorate")


class BackupWorker:
    """Runs the node's backup jobs on one store. Call it from the event loop."""

    def __init__(self, store: Store, loop: asyncio.AbstractEventLoop) -> None:
        self._jobs = BackupJobs(store)
        self._thread = DiskThread(loop, "backup", on_failure=_log_failure)

    def do(self, job: BackupJob, report: Callable[[BackupResult], None]) -> None:
        """Runs a job after all earlier ones, and calls `report` with its result on the loop."""
        self._thread.do(partial(self._work, job), report)

    def close(self) -> None:
        """Waits for the work in progress, drops its result, and closes the snapshot."""
        self._thread.close()
        self._jobs.close()

    def _work(self, job: BackupJob) -> BackupResult:
        try:
            return self._jobs.do(job, date_s=wall_clock_ms() // 1000)
        except StorageError as error:
            _log_failure(error)
            return BackupFailed(job.number)


def _log_failure(error: StorageError) -> None:
    cause = str(error)
    if isinstance(error, CorruptionError):  # its own advice is for a node that has to stop
        cause = f"{error.file} is damaged at byte {error.offset}: {error.reason}. Check the disk"
    log.warning("a backup has failed: %s", cause)
