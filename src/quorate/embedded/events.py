"""Runs a program's callbacks outside the node's turn, each in a task of its own."""

import asyncio
import contextlib
import inspect
import logging
from collections import deque
from collections.abc import Callable, Iterator

_log = logging.getLogger("quorate")


@contextlib.contextmanager
def logging_exceptions() -> Iterator[None]:
    """Logs the exception of a callback, and goes on."""
    try:
        yield
    except Exception:  # noqa: BLE001 - logged
        _log.exception("a callback has raised an exception; it still gets further events")


class EventListener:
    """One callback. It gets its events in order, and never runs twice at the same time.

    Args:
        callback: a function; if it returns an awaitable, that is awaited.
        backlog: how many events wait while it runs. Beyond that, the oldest is dropped.

    Attributes:
        is_removed: whether the callback gets no more events; read-only.
    """

    def __init__(self, callback: Callable[..., object], *, backlog: int) -> None:
        self.is_removed = False
        self._callback = callback
        self._events: deque[tuple[object, ...]] = deque(maxlen=backlog)
        self._task: asyncio.Task[None] | None = None

    def notify(self, *arguments: object) -> None:
        """Has the callback run soon, with these arguments."""
        self._events.append(arguments)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._deliver())

    def remove(self) -> None:
        """Delivers no more events. Any thread may call it."""
        self.is_removed = True

    def cancel(self) -> None:
        """Drops the waiting events, and cancels the callback unless it is the caller."""
        self._events.clear()
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()

    async def _deliver(self) -> None:
        await asyncio.sleep(0)  # a loop with eager tasks would run the callback within the turn
        while self._events and not self.is_removed:
            with logging_exceptions():
                result = self._callback(*self._events.popleft())
                if inspect.isawaitable(result):
                    await result
