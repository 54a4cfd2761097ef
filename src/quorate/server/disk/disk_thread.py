"""Runs disk I/O in a thread, and delivers the results on the event loop."""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial

from quorate.runtime.background import WorkerThread
from quorate.storage.errors import StorageError


class DiskThread:
    """Runs pieces of work one after another.

    Args:
        on_failure: called with a storage error. Nothing may be acknowledged after that.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        name: str,
        *,
        on_failure: Callable[[StorageError], None],
    ) -> None:
        self._loop = loop
        self._worker = WorkerThread(name)
        self._on_failure = on_failure
        self._is_closed = False
        self._unfinished = 0
        self._began_at = 0.0

    def measure_wait_ms(self) -> int:
        """Returns how long the current piece of work has taken; 0 if there is none."""
        return round((self._loop.time() - self._began_at) * 1000) if self._unfinished else 0

    def do[ResultT](self, work: Callable[[], ResultT], then: Callable[[ResultT], None]) -> None:
        """Runs the work after all earlier work, and calls `then` with the result on the loop."""
        if not self._unfinished:
            self._began_at = self._loop.time()
        self._unfinished += 1
        self._worker.start(partial(self._run_in_thread, work, then))

    def close(self) -> None:
        """Waits for the work in progress, and drops its result."""
        self._is_closed = True
        self._worker.close(waits=True)

    def _run_in_thread[ResultT](
        self, work: Callable[[], ResultT], then: Callable[[ResultT], None]
    ) -> None:
        try:
            report = partial(then, work())
        except BaseException as error:  # noqa: BLE001 - reported on the loop
            report = partial(self._report_error, error)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._finish, report)

    def _finish(self, report: Callable[[], None]) -> None:
        self._unfinished -= 1
        self._began_at = self._loop.time()
        if not self._is_closed:
            report()

    def _report_error(self, error: BaseException) -> None:
        if not isinstance(error, StorageError):
            raise error
        self._on_failure(error)
