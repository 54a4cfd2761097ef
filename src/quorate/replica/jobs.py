"""Schedules entries and long reads on the state, one at a time and in slices (`quorate.slices`).

While a job is paused, the state is busy: it may be half changed, and nothing else may use it. The
turn in which a paused job finishes is reserved for the work that waited for it: quick reads, the
snapshot, and a job of the other kind.
"""

from collections.abc import Callable

from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.slices import Slicer, SliceTimer


class Jobs:
    """Runs one job at a time on the state."""

    def __init__(self, timer: SliceTimer | None, taker: SnapshotTaker) -> None:
        self.is_busy = False
        """Whether a job is paused, or the state is discarded; read-only."""
        self.lacks_state = False
        """Whether the state is discarded, and not replaced yet; read-only."""
        self.are_held = False
        """While it is set, no job begins, because the data is being moved in memory."""
        self.began_at = 0
        """The start time of the last job that paused; read-only."""
        self.paused_at: int | None = None
        """When a job was last found paused; None if none ever was. Read-only."""
        self.timer = timer
        self._slicer = Slicer(timer)
        self._taker = taker
        self._is_read = False
        self._entries_wait = False
        self._reads_wait = False

    def begin_turn(self, now: int) -> None:
        """Begins a slice, and resumes the paused job."""
        if self.timer is not None:
            self.timer.begin()
        self._entries_wait = self._reads_wait = self.are_held or now < self._taker.priority_until
        if not self.is_paused:
            return
        self.is_busy = False  # the job itself may use the state
        self._slicer.resume()
        self.is_busy, self.paused_at = self._slicer.is_paused or self.lacks_state, now
        if not self.is_busy:
            self._entries_wait, self._reads_wait = True, self._is_read or self.are_held
            self._taker.record_delay(now - self.began_at, now)

    @property
    def is_paused(self) -> bool:
        return self.is_busy and self._slicer.is_paused

    def set_lacks_state(self, *, lacks_state: bool) -> None:
        """Keeps the state busy from its failure until it is replaced."""
        self.is_busy = self.lacks_state = lacks_state

    @property
    def may_apply(self) -> bool:
        """Whether entries may begin now."""
        return not self.is_busy and not self._entries_wait

    @property
    def may_read(self) -> bool:
        """Whether a long read may begin now. The first of a turn may exceed the slice."""
        return not self.is_busy and not self._reads_wait

    def is_slice_over(self) -> bool:
        """Whether no further job should begin in this slice."""
        return self.timer is not None and self.timer.is_over()

    def apply(self, job: Callable[[], None], now: int) -> None:
        """Runs a job that applies entries, until it ends or pauses."""
        self._is_read = False
        self._run(job, now)

    def read(self, job: Callable[[], None], now: int) -> None:
        """Runs a job that reads, until it ends or pauses."""
        self._is_read = True
        self._run(job, now)
        self._reads_wait = self.is_slice_over()

    def _run(self, job: Callable[[], None], now: int) -> None:
        self._slicer.run(job)
        if self._slicer.is_paused or self.lacks_state:
            self.is_busy = True
            self.paused_at = self.began_at = now

    def cancel(self) -> None:
        """Cancels the paused job. The state stays busy, since it may be half changed."""
        self._slicer.cancel()
