"""A background thread that keeps running while a task blocks a worker's main loop."""

import _thread
import atexit
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

MAX_EXIT_WAIT_S = 3.0
"""How long an exiting process waits for a thread's current step."""


class NativeThread:
    """A daemon thread of the operating system, even if gevent has patched `threading`.

    It is stopped at exit, because gevent can crash a process whose threads outlive the interpreter.
    """

    def __init__(self) -> None:
        self.is_stopping = False
        self._process = os.getpid()
        self._wakeup, self._exited = _unpatched("allocate_lock")(), _unpatched("allocate_lock")()
        self._wakeup.acquire()
        self._exited.acquire()

    def start(self, function: Callable[[], None]) -> None:
        atexit.register(self._join)
        _unpatched("start_new_thread")(self._run, (function,))

    def sleep(self, seconds: float = -1) -> None:
        """Waits in the thread, by default without a limit, but not beyond `wake` or `stop`."""
        self._wakeup.acquire(timeout=seconds)

    def wake(self) -> None:
        """Ends the current sleep, or else the next one."""
        with suppress(RuntimeError):  # another call has already done so
            self._wakeup.release()

    def stop(self) -> None:
        self.is_stopping = True
        self.wake()

    def _run(self, function: Callable[[], None]) -> None:
        try:
            function()
        finally:
            if (gevent := sys.modules.get("gevent")) is not None:
                gevent.get_hub().destroy()  # gevent gives each thread an event loop
            atexit.unregister(self._join)
            self._exited.release()

    def _join(self) -> None:
        if self._process == os.getpid():
            self.stop()
            self._exited.acquire(timeout=MAX_EXIT_WAIT_S)


def _unpatched(name: str) -> Any:  # noqa: ANN401 - a function of `_thread`
    monkey = sys.modules.get("gevent.monkey")
    return getattr(_thread, name) if monkey is None else monkey.get_original("_thread", name)
