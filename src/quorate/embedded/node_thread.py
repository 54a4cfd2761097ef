"""Runs an `EmbeddedNode`'s event loop in its own thread, and accepts work from other threads.

Only one Python thread runs at a time, so threads that get their results together make their next
calls one after another. If the node started on the first call, the calls would split into many
batches, each costing a round of messages and fsyncs. Instead, the last of these threads wakes the
loop, or a timer does when calls stop arriving. With 50 threads, this almost doubles the batch size.
`server.batching` does the same for network clients.

Likewise, the loop wakes only the first few callers, and each of them wakes another. If all were
woken at once, they would block again on the GIL. With 50 threads, this saves 40% of the context
switches.
"""

import asyncio
import concurrent.futures
import contextlib
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from quorate.embedded.link import NodeLink
from quorate.server.batching import FEW_CLIENTS

Work = Callable[[], Coroutine[Any, Any, None]]

GATHER_PERIOD_S: Final = 0.001
"""Calls are collected into a batch until no new call has arrived for this long."""
MAX_GATHER_PERIODS: Final = 5
"""No call waits for more periods than this."""


class NodeThread:
    """Runs functions posted by other threads on an event loop, in order.

    Every accepted function is run. The class uses no lock, because a signal handler that calls the
    node could interrupt the lock's holder.
    """

    def __init__(self, link: NodeLink) -> None:
        self._link = link
        self._loop: asyncio.AbstractEventLoop | None = None  # None while no work is accepted
        self._posted: deque[Callable[[], object]] = deque()
        self._released = 0  # the callers released since posted work was last run
        self._sleepers: deque[threading.Lock] = deque()  # released, and not yet woken
        self._gathering: asyncio.TimerHandle | None = None
        self._thread: threading.Thread | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._requests_to_stop: asyncio.Queue[Work] = asyncio.Queue()

    def start(self) -> None:
        """Starts the thread as a daemon, so that it does not keep the application alive."""
        if self._loop is not None:
            raise RuntimeError(f"node {self._link.node_id} has been started already")
        import uvloop  # noqa: PLC0415 - an `AsyncEmbeddedNode` does not need it

        loop = uvloop.new_event_loop()
        name = f"quorate node {self._link.node_id}"
        self._thread = threading.Thread(target=self._serve, args=(loop,), name=name, daemon=True)
        self._requests_to_stop = asyncio.Queue()
        self._released, self._gathering = 0, None  # the timer of an earlier loop never fires
        self._thread.start()
        self._loop = loop

    def stop(self, last: Work) -> None:
        """Runs `last`, which has to end all waits of other threads, and then ends the thread."""
        self.check_caller()
        thread = self._thread
        self.post(partial(self._requests_to_stop.put_nowait, last))
        if thread is not None:
            thread.join()

    def disown(self) -> None:
        """Stops accepting work in a forked child process, where the thread does not exist."""
        self._loop = self._thread = None

    def check_caller(self) -> None:
        """Raises `RuntimeError` in the node's own thread, which would wait for itself."""
        if threading.current_thread() is self._thread:
            raise RuntimeError("a command or query cannot use its node: call methods of `self`")

    def post(self, action: Callable[[], object]) -> bool:
        """Schedules `action` on the loop. Returns False if the thread is not running."""
        loop = self._loop
        if loop is None:
            return False
        self._posted.append(action)
        if self._loop is None:  # the loop has just stopped: only one thread will dequeue `action`
            try:
                self._posted.remove(action)
            except ValueError:
                return True
            return False
        if not self._awaits_more:
            with contextlib.suppress(RuntimeError):  # the loop has run `action` and closed
                loop.call_soon_threadsafe(self._run_posted_if_gathered)
        return True

    def post_or_call(self, action: Callable[[], object]) -> None:
        """Schedules `action` on the loop, or calls it immediately if the thread is not running."""
        if not self.post(action):
            action()

    def release(self, caller: threading.Lock) -> None:
        """Wakes a caller now or soon, and expects its next call. Only the loop may call it."""
        self._released += 1
        if self._released <= FEW_CLIENTS:
            caller.release()
            return
        self._sleepers.append(caller)
        if self._gathering is None:
            self._gather(MAX_GATHER_PERIODS, 0)

    def wake_next(self) -> None:
        """Wakes a thread whose result is ready. Each thread calls it when it has been woken."""
        if self._sleepers:
            try:  # noqa: SIM105 - `suppress` would take longer than the rest
                self._sleepers.popleft().release()
            except IndexError:  # another thread has taken the last one
                pass

    def _gather(self, periods: int, count_before: int) -> None:
        self.wake_next()  # a thread that has timed out wakes no other
        count = len(self._posted)
        # The first period does not count, since the node's turn may have used it up.
        if periods == 0 or (count == count_before and periods < MAX_GATHER_PERIODS - 1):
            self._run_posted()
        else:
            loop = asyncio.get_running_loop()
            self._gathering = loop.call_later(GATHER_PERIOD_S, self._gather, periods - 1, count)

    @property
    def _awaits_more(self) -> bool:
        return self._gathering is not None and len(self._posted) < self._released

    def run[ResultT](self, work: Callable[[], Coroutine[Any, Any, ResultT]]) -> ResultT:
        """Runs a coroutine on the loop, and returns its result. Ctrl-C cancels it.

        Raises:
            NodeStoppedError: the thread does not run.
        """
        self.check_caller()
        outcome: concurrent.futures.Future[ResultT] = concurrent.futures.Future()
        tasks: list[asyncio.Task[None]] = []

        async def report() -> None:
            try:
                outcome.set_result(await work())
            except BaseException as error:  # noqa: BLE001 - raised in the waiting thread
                outcome.set_exception(error)

        try:
            if not self.post(lambda: tasks.append(self._start_task(report()))):
                raise self._link.stopped_error()
            return outcome.result()
        finally:
            if not outcome.done():
                self.post(lambda: [task.cancel() for task in tasks])

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _run_posted_if_gathered(self) -> None:
        if not self._awaits_more:
            self._run_posted()

    def _run_posted(self) -> None:
        if self._gathering is not None:
            self._gathering.cancel()
        self._released, self._gathering = 0, None  # first, so that later posts wake the loop
        while True:
            try:
                action = self._posted.popleft()
            except IndexError:
                break
            action()
        while self._sleepers:
            self.wake_next()

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            main = runner.get_loop().create_task(self._run_until_stopped())
            while not main.done():
                # Application code may raise these. Keep running, because other threads are still
                # waiting for answers.
                with contextlib.suppress(SystemExit, KeyboardInterrupt):
                    loop.run_until_complete(main)

    async def _run_until_stopped(self) -> None:
        last = await self._requests_to_stop.get()
        try:
            await last()
        finally:
            self._loop = None
            self._run_posted()
            await asyncio.gather(*self._tasks, return_exceptions=True)
