"""The thread in which a blocking `Clerk` keeps all its locks."""

import asyncio
import os
import selectors
import threading
import weakref
from collections.abc import Callable

from quorate.client.clerk.locks.driver import KeeperDriver
from quorate.client.core.coordination.contender import Contender
from quorate.client.core.coordination.keeper import CLOSED, LockEvent
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import NotExecutedError
from quorate.client.drivers.dialer import Dialer


class KeeperThread:
    """A `KeeperDriver` that any thread may use. Its own thread starts at the first `acquire`.

    It is closed when the program exits, or when neither the Clerk nor a lock refers to it.
    """

    def __init__(self, route: Route, dialer: Dialer) -> None:
        self._arguments = route, dialer
        self._process = os.getpid()
        self._lock = threading.RLock()  # a signal handler may close the Clerk
        self._running: _RunningKeeper | None = None
        self._is_closed = False

    def acquire(
        self, contender: Contender, timeout_us: int | None, listener: Callable[[LockEvent], None]
    ) -> None:
        """Calls `KeeperDriver.acquire`; the listener is called in the keeper's thread."""
        if os.getpid() != self._process:  # the thread and its locks stay with the parent
            self._lock, self._running, self._process = threading.RLock(), None, os.getpid()
        with self._lock:
            if self._is_closed:
                raise NotExecutedError(CLOSED)
            if self._running is None:
                self._running = _RunningKeeper(KeeperDriver(*self._arguments))
                weakref.finalize(self, self._running.stop)
            running = self._running
            if not running.submit(running.driver.acquire, contender, timeout_us, listener):
                raise NotExecutedError(CLOSED)

    def release(self, contender: Contender) -> None:
        """Calls `KeeperDriver.release`, unless closing has ended the contender."""
        if self._running is not None and os.getpid() == self._process:
            self._running.submit(self._running.driver.release, contender)

    def close(self) -> None:
        if os.getpid() != self._process:
            return  # the locks belong to the parent
        with self._lock:
            self._is_closed = True
        if self._running is not None:
            self._running.stop()


class _RunningKeeper:
    """The thread and its event loop. They must not refer to the `KeeperThread`."""

    def __init__(self, driver: KeeperDriver) -> None:
        self.driver = driver
        self._process = os.getpid()
        # Not epoll: a forked child would share its registrations with this process.
        self._loop = asyncio.SelectorEventLoop(selectors.PollSelector())
        self._is_stopping = False
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="quorate locks", daemon=True)
        self._thread.start()

    def submit(self, function: Callable[..., None], *arguments: object) -> bool:
        """Calls a function in the thread; returns False if it is too late for that."""
        if self._is_stopping:
            return False
        try:
            self._loop.call_soon_threadsafe(function, *arguments)
        except RuntimeError:  # the loop has been closed meanwhile
            return False
        return True

    def stop(self) -> None:
        """Closes the driver and waits for that."""
        if os.getpid() != self._process:
            return
        self.submit(self._stop.set)
        self._is_stopping = True
        if threading.current_thread() is not self._thread:  # a finalizer runs in any thread
            self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        await self._stop.wait()
        await self.driver.close()
