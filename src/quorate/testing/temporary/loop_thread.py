"""An event loop in a thread of its own, which blocking code can call."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

import uvloop

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


class LoopThread:
    """Keeps a cluster's proxies running, whatever the test and its own event loop do.

    The loop is uvloop's, because its timers keep running in a test that freezes Python's clocks.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="quorate", daemon=True)
        self._thread.start()

    def call(
        self,
        function: Callable[Arguments, Coroutine[Any, Any, Result]],
        *arguments: Arguments.args,
        **options: Arguments.kwargs,
    ) -> Result:
        """Runs a coroutine function on the loop, and waits for its result."""
        if self._loop.is_closed():
            raise RuntimeError("the cluster has ended: use it only inside its `with` block")
        if os.getpid() != self._pid:
            raise RuntimeError(
                "only the process that started a cluster can control it: pass its addresses to a "
                "forked process"
            )
        future = asyncio.run_coroutine_threadsafe(function(*arguments, **options), self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # after Ctrl-C, or the time limit of a test

    def close(self) -> None:
        self.call(_cancel_other_tasks)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _cancel_other_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
