"""A simulated process: runs what arrives, in order, unless it is paused or has ended."""

from collections import deque
from collections.abc import Callable
from functools import partial

from quorate.replica.replicated_state import UnknownLevelError
from quorate.storage.errors import StorageError
from quorate.testing.simulator.machines.memory_disk import StoppedError
from quorate.testing.simulator.machines.scheduler import Scheduler

ProcessFailure = StoppedError | StorageError | UnknownLevelError
"""The errors that end a process."""


class Process:
    """Runs actions until `end`; while it is paused, they wait.

    Args:
        scheduler: virtual time.
        before_each: called before each action.
        on_failure: called when an action has failed in a way that ends the process.

    Attributes:
        is_over: whether it has ended.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        before_each: Callable[[], None],
        on_failure: Callable[[ProcessFailure], None],
    ) -> None:
        self.is_over = False
        self._on_failure = on_failure
        self._before_each = before_each
        self._scheduler = scheduler
        self._paused_until = 0
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_busy = False

    @property
    def is_behind(self) -> bool:
        """Whether actions wait for the end of a pause."""
        return bool(self._waiting)

    @property
    def is_paused(self) -> bool:
        return self._scheduler.now < self._paused_until

    def pause(self, duration_us: int) -> None:
        """Runs nothing for a while, as after SIGSTOP."""
        self._paused_until = max(self._paused_until, self._scheduler.now + duration_us)
        self._scheduler.at(self._paused_until, self._run_waiting)

    def end(self) -> None:
        """Drops all waiting and future actions."""
        self.is_over = True

    def do(self, action: Callable[[], None]) -> None:
        """Runs an action now, or after the actions that wait for the end of a pause."""
        self._waiting.append(action)
        self._run_waiting()

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Runs an action at a virtual time."""
        self._scheduler.at(time, partial(self.do, action))

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Runs an action after a delay in virtual microseconds."""
        self._scheduler.after(delay, partial(self.do, action))

    def _run_waiting(self) -> None:
        if self._is_busy:
            return
        self._is_busy = True
        while self._waiting and not self.is_over and not self.is_paused:
            self._before_each()
            try:
                self._waiting.popleft()()
            except (StoppedError, StorageError, UnknownLevelError) as error:
                self._on_failure(error)
        self._is_busy = False
