"""The driver for asyncio applications, which await the results of a core (see `event_loop`).

This module is not compiled. Its coroutines reach the application, and libraries such as anyio
accept only the interpreter's own coroutine objects.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.engine.interface import Core, DriverCall
from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.caller import RedisCaller
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import CANCELLED_TIMEOUT_US, Words
from quorate.client.drivers.event_loop import LoopDriver, resolve
from quorate.runtime.clock import monotonic_us

if TYPE_CHECKING:
    from quorate.client.core.clerk.operations import Operation, Plan


class AsyncDriver[CoreT: Core](LoopDriver[CoreT]):
    """A `LoopDriver` whose calls can be awaited."""

    async def execute[Result](self, operation: Operation[Result], seconds: float | None) -> Result:
        """Returns the result of a Clerk's operation, or raises its error."""
        deadline = None if seconds is None else deadline_after(seconds, monotonic_us())
        loop = self.running_loop()
        future: asyncio.Future[Result | ClerkError] = loop.create_future()
        call = DriverCall(operation, deadline, partial(resolve, future))
        self._schedule(call, loop)
        try:
            result = await future
        except BaseException:
            self.abandon(call)
            raise
        if isinstance(result, ClerkError):
            raise result
        return result

    def wake_from_any_thread(self) -> None:
        """Unlike `post`, this never moves the driver to the caller's event loop."""
        self._posted.append(lambda core, now: core.wake(now))
        if (loop := self._loop) is not None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(self._take_turn, ())

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Waits until all posted actions have run, and the condition holds after a turn."""
        loop = self.running_loop()
        while self._posted or not condition():
            self._turn_waiters.append(future := loop.create_future())
            try:
                await future
            finally:
                self._turn_waiters.remove(future)

    async def wait_until_put_back(self) -> None:
        await self.wait_until(lambda: not self._core.is_putting_back)

    async def flush(self) -> None:
        """Runs the posted actions, and waits for cancelled connection attempts to finish."""
        self.running_loop()
        self._take_turn(())
        if cancelled := [task for task in self._tasks if task.cancelling()]:
            await asyncio.wait(cancelled)

    async def close(self) -> None:
        """Closes the core permanently."""
        self.running_loop()
        self._close_core()
        await self.flush()


def running_loop_or_none() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


AsyncRedisCaller = RedisCaller[AsyncDriver[CommandLink]]


async def run_call(caller: AsyncRedisCaller, commands: list[Words]) -> list[Any]:
    """Returns the replies to commands, or raises the error of `ClientState.call`.

    If cancelled, this waits a limited time for the element of a blocking pop to be put back,
    because the process may be about to exit.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[list[Any] | Exception] = loop.create_future()
    try:
        caller.start(commands, monotonic_us(), partial(resolve, future))
        result = await future
    except BaseException as error:
        links = caller.leave()
        deadline = loop.time() + CANCELLED_TIMEOUT_US / 1e6
        while links and isinstance(error, asyncio.CancelledError) and loop.time() < deadline:
            # anyio cancels repeatedly. The first cancellation is raised below.
            with contextlib.suppress(asyncio.CancelledError, TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await links[-1].wait_until_put_back()
                links.pop()
        raise
    if isinstance(result, Exception):
        caller.leave()
        raise result
    return result


async def await_plan[Result](
    plan: Plan[Result], execute: Callable[[Operation[Any]], Awaitable[object]]
) -> Result:
    try:
        operation = next(plan)
        while True:
            try:
                found = await execute(operation)
            except ClerkError as error:
                operation = plan.throw(error)
            else:
                operation = plan.send(found)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        plan.close()
