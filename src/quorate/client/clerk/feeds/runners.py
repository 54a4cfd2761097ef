"""Executes the plans of one reader.

All their operations use the connections for waiting calls. So a reader never holds up the other
calls of its Clerk, and closing it ends whatever it is waiting for.
"""

from collections.abc import Callable
from typing import Generic, Self, TypeVar

from quorate.client.clerk.waiting import AsyncWaits, BlockingWaits, CancelScope
from quorate.client.core.clerk.arguments import encode_wait
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.errors import ClerkError
from quorate.client.core.feeds.commands import Plan
from quorate.runtime.clock import monotonic_us

Result = TypeVar("Result")
Driver = TypeVar("Driver", BlockingWaits, AsyncWaits)


class _Runner(Generic[Driver]):
    def __init__(self, driver: Driver, timeout: float | None) -> None:
        self._driver: Driver = driver
        self._timeout = timeout
        self._scope = CancelScope()

    @property
    def is_closed(self) -> bool:
        """Whether the reader or its Clerk is closed."""
        return self._scope.is_cancelled or self._driver.is_closed

    def with_timeout(self, timeout: float | None) -> Self:
        """Returns a new runner for the same Clerk."""
        return type(self)(self._driver, timeout)

    def close(self) -> None:
        self._scope.cancel()


class BlockingRunner(_Runner[BlockingWaits]):
    def run(self, plan: Plan[Result]) -> Result:
        try:
            operation = next(plan)
            while True:
                try:
                    found = self._driver.execute(operation, self._timeout, self._scope)
                except ClerkError as error:
                    operation = plan.throw(error)
                else:
                    operation = plan.send(found)
        except StopIteration as end:
            result: Result = end.value
            return result
        finally:
            plan.close()


class AsyncRunner(_Runner[AsyncWaits]):
    async def run(self, plan: Plan[Result]) -> Result:
        try:
            operation = next(plan)
            while True:
                try:
                    found = await self._driver.execute(operation, self._timeout, self._scope)
                except ClerkError as error:
                    operation = plan.throw(error)
                else:
                    operation = plan.send(found)
        except StopIteration as end:
            result: Result = end.value
            return result
        finally:
            plan.close()


def countdown(wait: float) -> Callable[[], float]:
    """Checks a `wait`, and returns a function that tells how many of its seconds are left."""
    encode_wait(wait)
    deadline = deadline_after(wait, monotonic_us())
    return lambda: wait if (left := seconds_until(deadline, monotonic_us())) is None else left
