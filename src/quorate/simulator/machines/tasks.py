"""Runs coroutines on the simulator's scheduler, so that a test can `await` simulated events.

Execution is deterministic. After each scheduled action, the ready tasks run in the order in which
they became ready. The next action runs once all tasks are waiting again. If a task raises an
exception and no other task awaits it, the run ends and `Tasks.run` raises that exception.
"""

from collections import deque
from collections.abc import Callable, Coroutine, Generator
from typing import Any

from quorate.simulator.machines.scheduler import MAX_AT_ONCE, Scheduler
from quorate.simulator.violations import LivenessError


class Future[T]:
    """A value that is set once. Any number of tasks may await it, before or after it is set."""

    __slots__ = ("_callbacks", "_error", "_value", "is_done")

    def __init__(self) -> None:
        self.is_done = False
        self._value: T
        self._error: BaseException | None = None
        self._callbacks: list[Callable[[], None]] = []

    def set(self, value: T) -> None:
        """Sets the value and makes the tasks that await it ready."""
        self._value = value
        self._finish()

    @property
    def value(self) -> T:
        """The value; if a task failed instead, its exception is raised."""
        assert self.is_done
        if self._error is not None:
            raise self._error
        return self._value

    def when_done(self, callback: Callable[[], None]) -> None:
        """Calls `callback` when the value is set, or immediately if it already is."""
        if self.is_done:
            callback()
        else:
            self._callbacks.append(callback)

    def wait(self, task: Task[Any]) -> None:
        """Makes the task ready when the value is set."""
        self._callbacks.append(task.make_ready)

    def __await__(self) -> Generator[Future[Any], None, T]:
        if not self.is_done:
            yield self
        return self.value

    def _finish(self) -> None:
        assert not self.is_done, "a future is set once"
        self.is_done = True
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback()


class Task[T](Future[T]):
    """A coroutine that runs by itself; awaiting it gives its result, or raises its exception."""

    __slots__ = ("_coroutine", "_tasks")

    def __init__(self, tasks: Tasks, coroutine: Coroutine[Any, Any, T]) -> None:
        super().__init__()
        self._tasks = tasks
        self._coroutine = coroutine

    def step(self) -> None:
        """Runs the coroutine up to its next wait."""
        try:
            awaited = self._coroutine.send(None)
        except StopIteration as end:
            self._tasks.forget(self)
            self.set(end.value)
        except BaseException as error:
            self._tasks.forget(self)
            if not self._callbacks:
                raise
            self._error = error
            self._finish()
        else:
            awaited.wait(self)

    def make_ready(self) -> None:
        """Adds the task to the end of the ready queue."""
        self._tasks.soon(self.step)

    def close(self) -> None:
        """Stops the coroutine at its current `await`, and runs its `finally` clauses."""
        self._coroutine.close()


class _Sleep:
    """An awaitable that suspends a task until a given time."""

    __slots__ = ("_scheduler", "_until")

    def __init__(self, scheduler: Scheduler, until: int) -> None:
        self._scheduler = scheduler
        self._until = until

    def __await__(self) -> Generator[_Sleep]:
        yield self

    def wait(self, task: Task[Any]) -> None:
        self._scheduler.at(self._until, task.make_ready)


class Tasks:
    """All tasks of one run."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.scheduler = scheduler
        self._ready: deque[Callable[[], None]] = deque()
        self._alive: dict[Task[Any], None] = {}

    @property
    def now(self) -> int:
        """The time in microseconds since the start."""
        return self.scheduler.now

    def spawn[T](self, coroutine: Coroutine[Any, Any, T]) -> Task[T]:
        """Starts a coroutine as a task, at the end of the ready queue."""
        task = Task(self, coroutine)
        self._alive[task] = None
        task.make_ready()
        return task

    def soon(self, step: Callable[[], None]) -> None:
        """Queues a function to run after the current action and all ready tasks."""
        self._ready.append(step)

    def sleep(self, duration_us: int) -> _Sleep:
        """Returns an awaitable that sleeps for `duration_us`."""
        return _Sleep(self.scheduler, self.scheduler.now + duration_us)

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Runs all tasks until the given coroutine finishes.

        Raises:
            LivenessError: the coroutine waits for a value that is never set, or a task never waits.
            BaseException: any exception from the coroutine, or from a task that nothing awaits.
        """
        task = self.spawn(coroutine)
        steps = 0
        while not task.is_done:
            if self._ready:
                self._ready.popleft()()
                steps += 1
                if steps > MAX_AT_ONCE:
                    raise LivenessError(f"more than {MAX_AT_ONCE} steps of tasks at {self.now} us")
            else:
                steps = 0
                self.scheduler.step()
        return task.value

    def cancel_all(self) -> None:
        """Stops every task at its current `await`."""
        self._ready.clear()
        while self._alive:
            task, _ = self._alive.popitem()
            task.close()

    def forget(self, task: Task[Any]) -> None:
        """Removes a task that has ended."""
        del self._alive[task]


class Channel[T]:
    """A queue with many producer tasks and one consumer, which waits while the queue is empty."""

    def __init__(self) -> None:
        self._items: deque[T] = deque()
        self._arrival: Future[None] | None = None

    def put(self, item: T) -> None:
        self._items.append(item)
        if self._arrival is not None:
            self._arrival.set(None)
            self._arrival = None

    async def take(self) -> T:
        while not self._items:
            self._arrival = Future()
            await self._arrival
        return self._items.popleft()
