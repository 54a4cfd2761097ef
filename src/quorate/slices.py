"""Runs long tasks in time slices, so that a node meets Raft's deadlines during a slow command.

Code that may run for a long time calls `pause_point` at least about once per millisecond. If the
code runs as a `Slicer`'s task and its slice has expired, it is suspended there, with its whole
stack, until the node resumes it. Outside a `Slicer`, a pause point does nothing. Slice boundaries
therefore never affect a result.

Tasks run in a greenlet. A generator could not pause inside a call from Lua, and every command would
have to become a generator. With a thread, the simulator could not choose where a task pauses.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

from greenlet import GreenletExit, getcurrent, greenlet

PART_ITEMS: Final = 2_048
"""Simple work on this many short items takes less than a millisecond."""


class SliceTimer(Protocol):
    """Decides when a slice ends. A server uses the clock, and the simulator uses its seed."""

    def begin(self) -> None:
        """Begins a slice."""

    def is_over(self, *, may_vary: bool = False) -> bool:
        """Whether the slice has taken long enough. `pause_point` explains `may_vary`."""


class _Worker(greenlet):  # type: ignore[misc]  # the library has no types
    """Runs tasks one at a time. Each switch back to the caller reports whether the task is done.

    Between tasks, the worker holds no reference to the node, so both can be freed.
    """

    caller: greenlet
    timer: SliceTimer
    is_cancelled = False


def _run_tasks(caller: greenlet) -> None:
    while True:
        task = caller.switch(True)
        task()
        del task


def pause_point(*, may_vary: bool = False) -> None:
    """Lets the node do other work here, if the current slice is over.

    Args:
        may_vary: whether otherwise identical runs may reach this point a different number of times.
            If so, the simulator draws no random number here, which keeps each seed reproducible.
    """
    worker = getcurrent()
    if type(worker) is _Worker:
        if worker.is_cancelled:  # a script may have caught the first GreenletExit
            raise GreenletExit
        if worker.timer.is_over(may_vary=may_vary):
            worker.caller.switch(False)


def end_slice() -> None:
    """Pauses the current task before its slice expires, because it has left work for the node."""
    worker = getcurrent()
    if type(worker) is _Worker:
        if worker.is_cancelled:
            raise GreenletExit
        worker.caller.switch(False)


def in_parts[ItemT](items: Sequence[ItemT], size: int = PART_ITEMS) -> Iterator[Sequence[ItemT]]:
    """Yields the items in parts of this size, with a pause point between two parts."""
    if len(items) <= size:
        yield items
        return
    for start in range(0, len(items), size):
        if start:
            pause_point()
        yield items[start : start + size]


class Slicer:
    """Runs one task at a time, one slice per call. It is bound to the thread of its first task.

    Args:
        timer: decides when slices end. Without a timer, each task runs to completion at once.

    Attributes:
        is_paused: whether a task has started and not finished; read-only.
    """

    def __init__(self, timer: SliceTimer | None = None) -> None:
        self.is_paused = False
        self._timer = timer
        self._worker: _Worker | None = None

    def begin_slice(self) -> None:
        """Starts a slice, which all tasks share until the next call."""
        if self._timer is not None:
            self._timer.begin()

    def run(self, task: Callable[[], None]) -> None:
        """Runs a task until it finishes or pauses. Its exceptions propagate."""
        assert not self.is_paused, "one task at a time"
        if self._timer is None:
            task()
            return
        if self._worker is None or self._worker.dead:
            self._worker = _Worker(_run_tasks)
            self._worker.caller, self._worker.timer = getcurrent(), self._timer
            self._worker.switch(getcurrent())
        self.is_paused = not self._worker.switch(task)

    def resume(self) -> None:
        """Runs the paused task until it finishes or pauses again. Its exceptions propagate."""
        assert self._worker is not None
        assert self.is_paused
        self.is_paused = False
        self.is_paused = not self._worker.switch()

    def cancel(self) -> None:
        """Aborts the paused task, if any. The data that it was working on becomes unusable."""
        if self._worker is not None and self.is_paused:
            self.is_paused = False
            self._worker.is_cancelled = True
            self._worker.throw()
            self._worker = None
