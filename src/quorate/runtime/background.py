"""Runs background work: asyncio tasks that report their errors, and threads for slow calls.

All threads started here are daemon threads, so they never keep the process alive.
"""

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
from concurrent.futures import Future
from functools import partial
from itertools import islice
from queue import SimpleQueue

READ_AHEAD = 8
"""How many items `map_ahead` works on at a time."""


@contextlib.contextmanager
def running_tasks(*coroutines: Coroutine[None, None, None]) -> Iterator[None]:
    """Runs coroutines as tasks, and cancels them when the context is left."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    for task in tasks:
        task.add_done_callback(report_failure)
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()


def report_failure(task: asyncio.Task[None]) -> None:
    """A done callback that passes a task's error to the event loop, without awaiting the task."""
    if not task.cancelled():
        task.result()


def in_background[ResultT](work: Callable[[], ResultT]) -> asyncio.Future[ResultT]:
    """Starts work in a thread at once. Cancelling the future does not stop the work."""
    return asyncio.wrap_future(_start(work))


def map_ahead[ItemT, ResultT](
    work: Callable[[ItemT], ResultT], items: Iterable[ItemT]
) -> Generator[ResultT]:
    """Like `map`, but processes the next items in background threads."""
    started = (_start(partial(work, item)) for item in items)
    pending = deque(islice(started, READ_AHEAD))
    while pending:
        result = pending.popleft().result()
        pending.extend(islice(started, 1))
        yield result


class WorkerThread:
    """Runs functions one at a time, in a thread that starts on first use.

    An executor would reject work once the main thread has exited. At that point the application's
    other threads may still be using an embedded node, and the node has yet to be closed.
    """

    def __init__(self, name: str) -> None:
        self._tasks: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def submit[ResultT](self, work: Callable[[], ResultT]) -> Future[ResultT]:
        """Runs the work after all earlier work."""
        task, future = _as_task(work)
        self.start(task)
        return future

    def start(self, task: Callable[[], None]) -> None:
        """Like `submit`, but without the cost of a future. The task must not raise an exception."""
        if self._thread.ident is None:
            self._thread.start()
        self._tasks.put(task)

    def close(self, *, waits: bool) -> None:
        """Stops the thread once all submitted work is done."""
        self._tasks.put(None)
        if waits and self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        while (task := self._tasks.get()) is not None:
            task()
            del task  # frees the function's data while the thread is idle


def _start[ResultT](work: Callable[[], ResultT]) -> Future[ResultT]:
    """Starts a daemon thread. An executor's threads would delay the exit if they hang."""
    task, future = _as_task(work)
    threading.Thread(target=task, name="background", daemon=True).start()
    return future


def _as_task[ResultT](work: Callable[[], ResultT]) -> tuple[Callable[[], None], Future[ResultT]]:
    """Returns a function for a thread, and the future that gets the outcome of the work."""
    future: Future[ResultT] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised by the future
            future.set_exception(error)

    return run, future
