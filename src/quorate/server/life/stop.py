"""Tracks shutdown requests and fatal errors, which stop a node gracefully or immediately."""

import asyncio
import logging
from collections.abc import Coroutine, Mapping

log = logging.getLogger("quorate")


class StopRequest:
    """Collects the reasons to stop. The first signal stops gracefully, anything else at once."""

    def __init__(self) -> None:
        self._is_requested = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self.failure: BaseException | None = None
        """The first fatal error."""
        self.is_signalled = False
        """Whether a signal or the embedding application has requested the stop."""

    def signal(self) -> None:
        """Requests a graceful stop. A second call makes the stop immediate."""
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

    def forget_failure(self) -> None:
        """Clears a failure that only requested a restart, so that the next run can start."""
        self.failure = None
        self._is_requested.clear()
        self._is_urgent.clear()

    @property
    def is_requested(self) -> bool:
        return self._is_requested.is_set()

    def handle_loop_error(self, _loop: object, context: dict[str, object]) -> None:
        """Stops the server if an uncaught error is fatal; the event loop's exception handler."""
        failure = fatal_error(context)
        if failure is not None:
            self.fail(failure)
        else:
            log.warning(
                "an abandoned connection attempt or DNS lookup failed: %s", context["exception"]
            )

    async def wait(self) -> None:
        await self._is_requested.wait()

    async def run_unless_stopped[ResultT](
        self, work: Coroutine[None, None, ResultT]
    ) -> ResultT | None:
        """Returns the result of some work; None if the server has to stop first."""
        task = await _run_until(self._is_requested, work)
        return None if task is None else task.result()

    async def finish(self, work: Coroutine[None, None, None], *, timeout_s: float | None) -> None:
        """Runs the work of a graceful stop, until the stop becomes urgent or times out."""
        task = await _run_until(self._is_urgent, work, timeout_s)
        if task is not None:
            task.result()
        elif self.failure is None:
            log.warning("stopping before all clients have received their replies")


def fatal_error(context: Mapping[str, object]) -> BaseException | None:
    """Returns the reported error if it is fatal; None if the server can continue.

    An error in the server's own code is fatal, because it leaves the state unknown. For such an
    error, the event loop names the callback, protocol or task that was running. An `OSError` from a
    plain future is harmless. It is the late result of an operation, such as a connection attempt or
    DNS lookup, whose caller is gone.

    Args:
        context: the event loop's report; see `asyncio.loop.call_exception_handler`.
    """
    error = context.get("exception")
    if not isinstance(error, BaseException):
        return RuntimeError(str(context.get("message")))
    future = context.get("future")
    is_late_result = isinstance(future, asyncio.Future) and not isinstance(future, asyncio.Task)
    return None if is_late_result and isinstance(error, OSError) else error


async def _run_until[ResultT](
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
