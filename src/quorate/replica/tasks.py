"""Schedules the tasks that use the state: applying entries, and long reads.

Tasks run one at a time, in time slices (`quorate.slices`).

While a task is paused, the state is *busy*: it may be partly modified, so nothing else may use it.
The turn in which a paused task finishes is reserved for the work that was waiting: quick reads, the
snapshot, and a task of the other kind.
"""

from collections.abc import Callable

from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.slices import Slicer, SliceTimer


class Tasks:
    """Runs one task at a time on the state."""

    def __init__(
        self, timer: SliceTimer | None, taker: SnapshotTaker, read_cpu_us: Callable[[], int]
    ) -> None:
        self.is_busy = False
        """Whether a task is paused, or the state is discarded; read-only."""
        self.lacks_state = False
        """Whether the state is discarded, and not replaced yet; read-only."""
        self.awaits_snapshot = False
        """Whether the state was discarded to make room for a snapshot; read-only."""
        self.are_held = False
        """Prevents new tasks from starting while the data is being defragmented."""
        self.began_at = 0
        """The start time of the last task that paused; read-only."""
        self.paused_at: int | None = None
        """When a task was last seen paused; None if that has never happened. Read-only."""
        self.timer = timer
        self._slicer = Slicer(timer)
        self._taker = taker
        self._read_cpu_us = read_cpu_us
        self._is_read = False
        self._entries_wait = False
        self._reads_wait = False

    def begin_turn(self, now: int) -> None:
        """Starts a slice, and resumes the paused task."""
        if self.timer is not None:
            self.timer.begin()
        self._entries_wait = self._reads_wait = self.are_held or now < self._taker.priority_until
        if not self.is_paused:
            return
        self.is_busy = False  # the task itself may use the state
        began_us = self._read_cpu_us()
        self._slicer.resume()
        if not self._is_read:
            self._taker.record_work(self._read_cpu_us() - began_us)
        self.is_busy, self.paused_at = self._slicer.is_paused or self.lacks_state, now
        if not self.is_busy:
            self._entries_wait, self._reads_wait = True, self._is_read or self.are_held
            self._taker.record_delay(now - self.began_at, now)

    @property
    def is_paused(self) -> bool:
        return self.is_busy and self._slicer.is_paused

    @property
    def is_running(self) -> bool:
        """Whether the state is busy with a long entry, a long read, or a rebuild."""
        return self.is_busy and not self.awaits_snapshot

    def await_snapshot(self) -> None:
        """Keeps the state busy until `set_lacks_state` reports that it is replaced."""
        self.is_busy = self.lacks_state = self.awaits_snapshot = True

    def set_lacks_state(self, *, lacks_state: bool) -> None:
        """Keeps the state busy from its failure until it is replaced."""
        self.is_busy = self.lacks_state = lacks_state
        self.awaits_snapshot = False

    @property
    def may_apply(self) -> bool:
        """Whether the replica may start applying entries now."""
        return not self.is_busy and not self._entries_wait

    @property
    def may_read(self) -> bool:
        """Whether a long read may start now. The first read in a turn may exceed the slice."""
        return not self.is_busy and not self._reads_wait

    def is_slice_over(self) -> bool:
        """Whether the slice is used up, so that no further task should start."""
        return self.timer is not None and self.timer.is_over()

    def apply(self, task: Callable[[], None], now: int) -> None:
        """Runs a task that applies entries, until it finishes or pauses."""
        self._is_read, began_us = False, self._read_cpu_us()
        self._run(task, now)
        self._taker.record_work(self._read_cpu_us() - began_us)

    def read(self, task: Callable[[], None], now: int) -> None:
        """Runs a read task, until it finishes or pauses."""
        self._is_read = True
        self._run(task, now)
        self._reads_wait = self.is_slice_over()

    def _run(self, task: Callable[[], None], now: int) -> None:
        self._slicer.run(task)
        if self._slicer.is_paused or self.lacks_state:
            self.is_busy = True
            self.paused_at = self.began_at = now

    def cancel(self) -> None:
        """Cancels the paused task. The state stays busy, since it may be partly modified."""
        self._slicer.cancel()
