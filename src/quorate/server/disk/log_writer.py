"""Writes the Raft log: on the event loop while the disk is fast, otherwise in a thread.

Handing a write to a thread and back costs two wakeups, which take longer than a fast fdatasync. But
an fsync on the event loop blocks everything else, including reads. So writes move to a thread after
one stall, or after `SLOW_WRITES` in a row that were not fast, as on a network disk. A busy host
delays many writes to a fast disk, but not that many in a row, so those writes stay on the loop.

In the thread, a write's time includes waits for the GIL, and cannot show that the disk is fast. So
after `QUICK_WRITES`, the next write is tried on the loop. On a slow disk, writes move back.

A large entry always goes to the thread. So does any write while large files are being deleted,
since its fsync may wait for that. Entries that arrive during a write are batched into the next
write (group commit).

A second thread preallocates log segments, and removes segments that a snapshot covers. The next
segment is prepared as soon as the current one is half full. A write creates a segment itself only
if the other half fills up before the preparation finishes.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.raft.ready import LogWrite
from quorate.server.disk.disk_thread import DiskThread
from quorate.storage.errors import DiskFullError, StorageError
from quorate.storage.store import Store

FAST_SYNC_S: Final = 0.0007
"""A write that takes at most this long is not worth handing to the thread."""
SLOW_WRITES: Final = 48
"""After this many writes in a row that were not fast, the disk counts as slow."""
SLOW_SYNC_S: Final = 0.010
"""A write that takes longer than this is a stall."""
QUICK_WRITES: Final = 64
"""Writes return to the event loop after this many in a row, each within `SLOW_SYNC_S`."""
RETRY_PREPARATION_S: Final = 5.0
"""The pause before a segment is prepared again after the disk was full."""


class LogWriter:
    """Writes the log of one store, one write at a time.

    Args:
        on_failure: called with a storage error from a thread. Nothing may be acknowledged
            after that.
        clock: measures writes, in seconds. Called in a thread too.
        is_deleting: returns whether another thread may be deleting a snapshot.
    """

    def __init__(
        self,
        store: Store,
        loop: asyncio.AbstractEventLoop,
        *,
        on_failure: Callable[[StorageError], None],
        on_warning: Callable[[str], None],
        clock: Callable[[], float] = time.monotonic,
        is_deleting: Callable[[], bool] = bool,
    ) -> None:
        self.blocked_s = 0.0
        """The total time for which writes have blocked the event loop."""
        self._store = store
        self._loop = loop
        self._clock = clock
        self._is_deleting = is_deleting
        self._on_durable: Callable[[int], None]
        self._on_warning = on_warning
        self._syncs = DiskThread(loop, "log-sync", on_failure=on_failure)
        self._preparations = DiskThread(loop, "log-prepare", on_failure=on_failure)
        self._preparing = False
        self._cleaning = False
        self._retry: asyncio.TimerHandle | None = None
        self._quick_writes = QUICK_WRITES
        self._slow_writes = 0  # in a row, on the event loop

    @property
    def raft_state_bytes(self) -> int:
        return self._store.raft_state_bytes

    def start(self, on_durable: Callable[[int], None]) -> None:
        """Starts the writer. `on_durable` gets the number of each write done in the thread."""
        self._on_durable = on_durable
        self._prepare_next_segment()

    def write(self, write: LogWrite) -> bool:
        """Writes and fsyncs. Returns True if done; otherwise `on_durable` is called later.

        Raises:
            StorageError: the write failed. Nothing may be acknowledged after that.
        """
        may_be_slow = write.is_large or self._cleaning or self._is_deleting()
        if may_be_slow or self._quick_writes < QUICK_WRITES:
            self._syncs.do(partial(self._append_and_sync, write), partial(self._written, write))
            return False
        seconds = self._append_and_sync(write)
        self.blocked_s += seconds
        self._slow_writes = 0 if seconds <= FAST_SYNC_S else self._slow_writes + 1
        self._note_write(seconds)
        if self._slow_writes >= SLOW_WRITES:
            self._quick_writes = 0
        return True

    def close(self) -> None:
        """Waits for the work in progress, and drops its result."""
        if self._retry is not None:
            self._retry.cancel()
        self._syncs.close()
        self._preparations.close()

    # ------------------------------------------------------------------ writes

    def _append_and_sync(self, write: LogWrite) -> float:
        begun = self._clock()
        self._store.append(write)
        self._store.sync()
        return self._clock() - begun

    def _note_write(self, seconds: float) -> None:
        self._quick_writes = 0 if seconds > SLOW_SYNC_S else self._quick_writes + 1
        self._prepare_next_segment()
        self._clean()

    def _written(self, write: LogWrite, seconds: float) -> None:
        self._note_write(seconds)
        self._on_durable(write.number)

    # ------------------------------------------------------------------ segments

    def _prepare_next_segment(self) -> None:
        """Prepares the next segment if one is needed and none is being prepared.

        Called at the start, after each write and after each preparation: meanwhile writes may have
        taken the prepared segment and filled half of it.
        """
        if self._preparing or not self._store.needs_next_segment:
            return
        self._preparing = True
        self._preparations.do(self._store.prepare_next_segment, self._prepared)

    def _prepared(self, shortage: DiskFullError | None) -> None:
        if shortage is None:
            self._prepare_again()
        else:
            self._on_warning(
                "there is no space for the next segment of the log: free some before a write needs "
                "it, or that write will stop this node"
            )
            self._retry = self._loop.call_later(RETRY_PREPARATION_S, self._prepare_again)

    def _prepare_again(self) -> None:
        self._preparing = False
        self._prepare_next_segment()

    def _clean(self) -> None:
        """Removes the segments that a snapshot covers, if there are any."""
        if not self._cleaning and self._store.has_dead_segments:
            self._cleaning = True
            self._preparations.do(self._store.remove_dead_segments, self._cleaned)

    def _cleaned(self, _: None) -> None:
        self._cleaning = False
        self._clean()
