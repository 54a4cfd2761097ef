"""Long work in slices, so that a node meets Raft's deadlines while a command runs.

Code that may take long calls `pause_point` now and then, at most about a millisecond apart. If it
runs as the job of a `Slicer` and its slice is over, it stops there, with its whole stack, until the
node resumes it. Anywhere else a pause point does nothing. So where slices end has no influence on
a result.

Jobs run in a greenlet. A generator could not stop inside a call from Lua, and would turn every
command into one; a thread would take the choice of where to stop away from the simulator.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol, TypeVar

from greenlet import GreenletExit, getcurrent, greenlet

PART_ITEMS: Final = 2_048
"""Simple work on this many short items takes less than a millisecond."""

ItemT = TypeVar("ItemT")


class SliceTimer(Protocol):
    """Decides where slices end: the clock in a server, the seed in the simulator."""

    def begin(self) -> None:
        """Begins a slice."""

    def is_over(self, *, may_vary: bool = False) -> bool:
        """Whether the slice has taken long enough. `pause_point` explains `may_vary`."""


class _Worker(greenlet):  # type: ignore[misc]  # the library has no types
    """Runs jobs one at a time; each switch back to the caller reports whether the job is done.

    Between jobs it does not refer to the node, so both can be freed.
    """

    caller: greenlet
    timer: SliceTimer
    is_cancelled = False


def _run_jobs(caller: greenlet) -> None:
    while True:
        job = caller.switch(True)
        job()
        del job


def pause_point(*, may_vary: bool = False) -> None:
    """Lets the node do other work here, if the current slice is over.

    Args:
        may_vary: whether equal runs may pass this point a different number of times. The simulator
            then draws nothing for it, so that a seed gives one run.
    """
    worker = getcurrent()
    if type(worker) is _Worker:
        if worker.is_cancelled:  # a script may have caught the first one
            raise GreenletExit
        if worker.timer.is_over(may_vary=may_vary):
            worker.caller.switch(False)


def end_slice() -> None:
    """Pauses the current job, however short its slice was, because it has left work to the node."""
    worker = getcurrent()
    if type(worker) is _Worker:
        if worker.is_cancelled:
            raise GreenletExit
        worker.caller.switch(False)


def in_parts(items: Sequence[ItemT], size: int = PART_ITEMS) -> Iterator[Sequence[ItemT]]:
    """Yields the items in parts of this size, with a pause point between two parts."""
    if len(items) <= size:
        yield items
        return
    for start in range(0, len(items), size):
        if start:
            pause_point()
        yield items[start : start + size]


class Slicer:
    """Runs one job at a time, one slice per call. It stays in the thread of its first job.

    Args:
        timer: decides where slices end. Without one, each job runs to its end at once.

    Attributes:
        is_paused: whether a job has begun and not ended; read-only.
    """

    def __init__(self, timer: SliceTimer | None = None) -> None:
        self.is_paused = False
        self._timer = timer
        self._worker: _Worker | None = None

    def begin_slice(self) -> None:
        """Begins a slice, which all jobs share until the next call."""
        if self._timer is not None:
            self._timer.begin()

    def run(self, job: Callable[[], None]) -> None:
        """Runs a job until it ends or pauses. Its exceptions pass through."""
        assert not self.is_paused, "one job at a time"
        if self._timer is None:
            job()
            return
        if self._worker is None or self._worker.dead:
            self._worker = _Worker(_run_jobs)
            self._worker.caller, self._worker.timer = getcurrent(), self._timer
            self._worker.switch(getcurrent())
        self.is_paused = not self._worker.switch(job)

    def resume(self) -> None:
        """Runs the paused job until it ends or pauses again. Its exceptions pass through."""
        assert self._worker is not None
        assert self.is_paused
        self.is_paused = False
        self.is_paused = not self._worker.switch()

    def cancel(self) -> None:
        """Ends the paused job, if there is one. The data that it has worked on is useless then."""
        if self._worker is not None and self.is_paused:
            self.is_paused = False
            self._worker.is_cancelled = True
            self._worker.throw()
            self._worker = None
