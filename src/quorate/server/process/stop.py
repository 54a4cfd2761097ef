"""Whether a server has to stop: at a signal, or because of a failure."""

import asyncio
import logging
from collections.abc import Coroutine
from typing import TypeVar

from quorate.server.process.setup import fatal_error

ResultT = TypeVar("ResultT")

log = logging.getLogger("quorate")


class StopRequest:
    """Collects the reasons to stop. The first signal stops gracefully, anything else at once.

    Attributes:
        failure: the first fatal error.
        is_signalled: whether a signal has asked for the stop.
    """

    def __init__(self) -> None:
        self._is_requested = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self.failure: BaseException | None = None
        self.is_signalled = False

    def signal(self) -> None:
        """Stops the server; a second signal stops it at once."""
        self.is_signalled = True
        if self._is_requested.is_set():
            self._is_urgent.set()
        self._is_requested.set()

    def fail(self, error: BaseException) -> None:
        """Stops the server at once because of a failure."""
        if self.failure is None:
            self.failure = error
        self._is_requested.set()
        self._is_urgent.set()

    def handle_loop_error(self, _loop: object, context: dict[str, object]) -> None:
        """Stops the server if an uncaught error is fatal; the event loop's exception handler."""
        failure = fatal_error(context)
        if failure is not None:
            self.fail(failure)
        else:
            log.warning("a connection or look-up failed after its time: %s", context["exception"])

    async def wait(self) -> None:
        """Waits until the server has to stop."""
        await self._is_requested.wait()

    async def run_unless_stopped(self, work: Coroutine[None, None, ResultT]) -> ResultT | None:
        """Returns the result of some work; None if the server has to stop first."""
        task = await _run_until(self._is_requested, work)
        return None if task is None else task.result()

    async def finish(self, work: Coroutine[None, None, None], *, timeout_s: float) -> None:
        """Runs the work of a graceful stop, until the stop becomes urgent or times out."""
        task = await _run_until(self._is_urgent, work, timeout_s)
        if task is not None:
            task.result()
        elif self.failure is None:
            log.warning("ending before all clients have what they wait for")


async def _run_until(
    event: asyncio.Event, work: Coroutine[None, None, ResultT], timeout_s: float | None = None
) -> asyncio.Task[ResultT] | None:
    """Returns the finished task; cancels it and returns None if the event or timeout is first."""
    task, waiting = asyncio.create_task(work), asyncio.create_task(event.wait())
    await asyncio.wait((task, waiting), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    finished = task if task.done() else None
    task.cancel()
    waiting.cancel()
    await asyncio.gather(task, waiting, return_exceptions=True)
    return finished
