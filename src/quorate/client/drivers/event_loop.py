"""Runs a client core in an asyncio event loop.

Calls that start in the same event loop iteration share one driver turn (see `sockets`), and
therefore one batch.

The sockets belong to the driver, not to the event loop. Once a loop has stopped, the driver can
move to the loop that makes the next call. If a loop ends while popped elements still have to be put
back (see `core.pops`), a thread finishes that work.

Callers get their results through callbacks. `asynchronous` adds coroutines.
"""

import asyncio
import os
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from mypy_extensions import mypyc_attr

from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.engine.interface import Connect, Core, DriverCall
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.dialer import Dialed
from quorate.client.drivers.loop_watch import LoopWatch
from quorate.client.drivers.notices import log_outages
from quorate.client.drivers.sockets import SocketDriver
from quorate.runtime.clock import monotonic_us

_MIN_DELAY_S = 0.001  # uvloop would fire a shorter timer immediately, causing a busy loop


@mypyc_attr(allow_interpreted_subclasses=True)
class LoopDriver[CoreT: Core](SocketDriver[CoreT]):
    """Runs a core in one event loop at a time. Only `post` may be called from outside the loop."""

    def _start(self) -> None:
        super()._start()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._next_turn: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._turn_waiters: list[asyncio.Future[None]] = []
        self._loop_watch: LoopWatch | None = None

    def submit(self, call: DriverCall) -> None:
        self._schedule(call, self.running_loop())

    def suspend(self) -> None:
        """Stops watching the connections and the timer.

        The caller must then abandon the driver's calls, which closes the connections.
        """
        for connection in self._connections.values():
            self._unwatch(connection)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # ------------------------------------------------------------------ the event loop

    def running_loop(self) -> asyncio.AbstractEventLoop:
        """Moves to the running loop; raises `RuntimeError` while another one uses the driver."""
        if os.getpid() != self._process:
            self._enter_process()
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            old = self._open_loop()
            if old is not None and (old.is_running() or len(self._calls) > len(self._posted)):
                raise RuntimeError("this client is in use in another event loop")
            self._leave_loop()
            self._loop = loop
            for number, connection in self._connections.items():
                self._watch(number, connection)
            self._next_turn = loop.call_soon(self._take_scheduled_turn, list(self._connections))
        return loop

    def _open_loop(self) -> asyncio.AbstractEventLoop | None:
        return None if self._loop is None or self._loop.is_closed() else self._loop

    def _leave_loop(self) -> None:
        for number in list(self._attempts):
            self._disconnect(number)
            self._core.connection_lost(number, monotonic_us(), "its event loop has ended")
        for connection in self._connections.values():
            self._unwatch(connection)
        for handle in (self._next_turn, self._timer):
            if handle is not None:
                handle.cancel()
        self._loop = self._next_turn = self._timer = None
        self._tasks = set()
        self._stop_watching_loop()

    def _stop_watching_loop(self) -> None:
        watch, self._loop_watch = self._loop_watch, None
        if watch is not None:
            watch.cancel()

    def _hand_over(self) -> None:
        """Passes the core to a thread that finishes its work, and continues with a new core."""
        self._disconnect_all()
        self._leave_loop()
        cores, new_core = [self._core], self._new_core
        self._replace_core()
        self._calls.clear()
        heir = BlockingDriver(
            lambda: cores.pop() if cores else new_core(), self._dialer, self._cluster
        )
        heir.post(lambda core, now: core.disconnected(now))
        heir.close()

    # ------------------------------------------------------------------ turns

    def _post(self, posted: DriverCall | Callable[[Any, int], object]) -> None:
        self._enter_process()
        try:
            loop = self.running_loop()
        except RuntimeError:  # for example, when called from a finalizer
            self._posted.append(posted)
            if (own := self._open_loop()) is not None:
                own.call_soon_threadsafe(self._take_turn, ())
        else:
            self._schedule(posted, loop)

    def _schedule(
        self, posted: DriverCall | Callable[[Any, int], object], loop: asyncio.AbstractEventLoop
    ) -> None:
        self._posted.append(posted)
        if self._next_turn is None and not self._stage:
            self._next_turn = loop.call_soon(self._take_scheduled_turn, ())

    def _take_scheduled_turn(self, ready: Iterable[int]) -> None:
        self._next_turn = None
        self._take_turn(ready)

    def _take_timed_turn(self) -> None:
        self._timer = None
        self._take_turn(())

    def _take_turn(self, ready: Iterable[int]) -> None:
        if (loop := self._loop) is None:
            return
        try:
            self._turn(ready)
        except BaseException:
            loop.call_soon(self._take_turn, ())  # the next turn recovers from the interruption
            raise
        due = self._deadline()
        # A timer that fires too early is harmless, and cheaper than a new one.
        if due is not None and (self._timer is None or due < self._wake_at):
            if self._timer is not None:
                self._timer.cancel()
            self._wake_at, delay_s = due, max(_MIN_DELAY_S, (due - monotonic_us()) / 1e6)
            self._timer = loop.call_later(delay_s, self._take_timed_turn)
        if self._core.is_putting_back != (self._loop_watch is not None):
            self._toggle_loop_watch()
        for future in self._turn_waiters:
            resolve(future, None)
        if self._cluster.outages.notices:
            log_outages(self._cluster.outages)

    def _toggle_loop_watch(self) -> None:
        if self._loop_watch is None:
            self._loop_watch = LoopWatch(self._hand_over)
        else:
            self._stop_watching_loop()

    # ------------------------------------------------------------------ sockets

    def _dial(self, to: Connect) -> None:
        async def dial() -> None:
            result: Dialed | Exception
            try:
                result = await self._dialer.dial(to.server)
            except Exception as error:  # noqa: BLE001 - the core reports it
                result = error
            self._posted.append(partial(self._dialed, to.number, task, result))
            self._take_turn(())

        task = self._attempts[to.number] = asyncio.create_task(dial(), name="quorate connection")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _disconnect(self, number: int) -> None:
        if isinstance(task := self._attempts.get(number), asyncio.Task) and self._open_loop():
            task.cancel()
        super()._disconnect(number)

    def _watch(self, number: int, connection: BlockingConnection) -> None:
        loop: Any = self._loop  # uvloop's methods do not always return what asyncio's types say
        loop.add_reader(connection.fileno(), self._take_turn, (number,))
        if number in self._congested:
            loop.add_writer(connection.fileno(), self._take_turn, (number,))
        else:
            loop.remove_writer(connection.fileno())

    def _unwatch(self, connection: BlockingConnection) -> None:
        loop: Any = self._open_loop()
        if loop is not None:
            loop.remove_reader(connection.fileno())
            loop.remove_writer(connection.fileno())

    def _discard(self, connection: BlockingConnection) -> None:
        self._unwatch(connection)
        connection.abort()


class FixedLoopDriver[CoreT: Core](LoopDriver[CoreT]):
    """A driver for a process that has one event loop and never forks.

    It omits the checks for another loop or process, which cost two system calls for each request.
    """

    def running_loop(self) -> asyncio.AbstractEventLoop:
        if self._process and self._loop is not None:
            return self._loop
        return super().running_loop()

    def _enter_process(self) -> None:
        if not self._process:
            super()._enter_process()


def resolve(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)
