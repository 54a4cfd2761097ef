"""Background tasks, with their errors passed to the event loop."""

import asyncio
import contextlib
from collections.abc import Coroutine, Iterator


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
