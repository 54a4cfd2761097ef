"""An asyncio event loop that runs the user's clients in a simulated process, in virtual time.

The loop supports the asyncio features that only wait: `sleep`, `timeout`, `gather`, tasks, locks
and queues. It is suspended while the process is paused, and stops for good when the process dies.
"""

# ruff: noqa: ANN401 - the signatures are those of asyncio

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from contextvars import Context
from functools import partial
from itertools import count
from typing import Any, NoReturn

from quorate.simulator.cluster import SECOND_US
from quorate.simulator.machines.process import Process
from quorate.simulator.machines.scheduler import Scheduler

MAX_CALLBACKS_AT_ONCE = 100_000
"""The limit on callbacks in one virtual instant.

Callbacks take no virtual time, so a task that only yields to the loop would run forever.
"""
_MAX_CANCELLATIONS = 10
"""How many times `close` cancels a task that keeps waiting, such as in a `finally` clause."""
_MAX_CLOSING_CALLBACKS = 10_000
"""How many callbacks `close` runs after each cancellation."""


class _NumberedTask(asyncio.Task[Any]):
    """A task with a deterministic hash, because asyncio cancels tasks in the order of a set."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class VirtualLoop(asyncio.AbstractEventLoop):
    """Runs each callback as an action of a simulated process.

    Args:
        on_error: called with each exception of a callback.
    """

    def __init__(
        self, scheduler: Scheduler, process: Process, on_error: Callable[[BaseException], None]
    ) -> None:
        self._scheduler = scheduler
        self._process = process
        self._on_error = on_error
        self._numbers = count()
        self._ready: dict[int, asyncio.Handle] = {}
        self._tasks: list[asyncio.Task[Any]] = []
        self._instant, self._callbacks_in_instant = scheduler.now, 0
        self._is_stopped = False
        self._is_closed = False

    def time(self) -> float:
        return self._scheduler.now / SECOND_US

    def call_soon(
        self, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> asyncio.Handle:
        number = next(self._numbers)
        handle = self._ready[number] = asyncio.Handle(callback, args, self, context)
        self._process.after(0, partial(self._run_ready, number))
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if when != float("inf"):
            self._process.at(round(when * SECOND_US), partial(self._run_timer, handle))
        return handle

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Does nothing: a cancelled timer is skipped when it is due."""

    def _run_ready(self, number: int) -> None:
        if not self._is_stopped:
            self._run(self._ready.pop(number))

    def _run_timer(self, handle: asyncio.TimerHandle) -> None:
        if not self._is_stopped:
            self._run(handle)

    def _run(self, handle: asyncio.Handle) -> None:
        if self._instant != self._scheduler.now:
            self._instant, self._callbacks_in_instant = self._scheduler.now, 0
        self._callbacks_in_instant += 1
        if self._callbacks_in_instant == MAX_CALLBACKS_AT_ONCE:
            text = "no virtual time passes: a loop that polls needs `await asyncio.sleep(0.01)`"
            self.call_exception_handler({"message": text})
        if not handle.cancelled():
            with self.as_running_loop():
                handle._run()  # noqa: SLF001 - as every event loop does

    @contextlib.contextmanager
    def as_running_loop(self) -> Iterator[None]:
        """Makes this the running asyncio loop, even if another loop is running."""
        outer = asyncio._get_running_loop()  # noqa: SLF001 - asyncio's interface for event loops
        asyncio._set_running_loop(self)  # noqa: SLF001
        try:
            yield
        finally:
            asyncio._set_running_loop(outer)  # noqa: SLF001

    # ------------------------------------------------------------------ tasks

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        # Keep tasks even after their process dies. Freeing a task would run its `finally` clauses,
        # which a killed process never does.
        task = _NumberedTask(next(self._numbers), coro, loop=self, **options)
        self._tasks.append(task)
        return task

    def report_unnoticed_errors(self) -> None:
        """Reports the exceptions of tasks that were never awaited."""
        for task in self._tasks:
            # asyncio has no public API for this, and reports the error only when the task is freed.
            if task._log_traceback and (error := task.exception()):  # noqa: SLF001
                self._on_error(error)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self._is_closed:
            self._on_error(context.get("exception") or RuntimeError(context["message"]))

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self._is_stopped

    def stop(self) -> None:
        """Runs no more callbacks, as if the process had been killed."""
        self._is_stopped = True

    def is_closed(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        """Unwinds all tasks after the run, so that their code cannot execute in a later run."""
        self._is_closed = True
        for _ in range(_MAX_CANCELLATIONS):
            for task in self._tasks:
                task.cancel()
            for _ in range(_MAX_CLOSING_CALLBACKS):
                if not self._ready:
                    break
                self._run(self._ready.pop(next(iter(self._ready))))

    # ------------------------------------------------------------------ the real world

    def _refuse(self, *_args: object, **_options: object) -> NoReturn:
        raise RuntimeError(
            "a simulated client runs in virtual time, without threads, sockets, signals and "
            "subprocesses: replace that part with a stub, such as `await asyncio.sleep(0.1)`"
        )

    run_in_executor = call_soon_threadsafe = _refuse
    getaddrinfo = getnameinfo = create_datagram_endpoint = _refuse
    create_connection = create_server = create_unix_connection = create_unix_server = _refuse
    sock_connect = sock_accept = sock_recv = sock_sendall = add_reader = add_writer = _refuse
    subprocess_exec = subprocess_shell = add_signal_handler = _refuse
