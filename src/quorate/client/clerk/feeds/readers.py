"""The iterators that `changes` returns, and the runners that execute feed reads.

A runner executes the *plans* (generators of operations; see `core.feeds`) of one feed reader. It
always uses the Clerk's separate connections for waiting calls. A reader therefore never delays the
Clerk's other calls, and closing the reader interrupts whatever it is waiting for.
"""

import math
from collections import deque
from collections.abc import Callable
from typing import Self

from quorate.client.clerk.waiting import AsyncWaits, BlockingWaits, CancelScope
from quorate.client.core.clerk.arguments import encode_wait
from quorate.client.core.clerk.operations import Plan
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.feeds.changes import Change, Position, position_before
from quorate.client.core.feeds.reader import FeedReader
from quorate.client.drivers.asynchronous import await_plan
from quorate.client.drivers.blocking import run_plan
from quorate.runtime.clock import monotonic_us


class _Runner[Driver: (BlockingWaits, AsyncWaits)]:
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
    def run[Result](self, plan: Plan[Result]) -> Result:
        return run_plan(plan, lambda each: self._driver.execute(each, self._timeout, self._scope))


class AsyncRunner(_Runner[AsyncWaits]):
    async def run[Result](self, plan: Plan[Result]) -> Result:
        return await await_plan(
            plan, lambda each: self._driver.execute(each, self._timeout, self._scope)
        )


def countdown(wait: float) -> Callable[[], float]:
    """Validates `wait`, and returns a function that returns the seconds remaining."""
    encode_wait(wait)
    deadline = deadline_after(wait, monotonic_us())
    return lambda: wait if (left := seconds_until(deadline, monotonic_us())) is None else left


class _BaseChanges[Runner: (BlockingRunner, AsyncRunner)]:
    def __init__(self, runner: Runner, reader: FeedReader, wait: float) -> None:
        countdown(wait)  # validates the argument
        self._runner: Runner = runner
        self._reader = reader
        self._wait = wait
        self._unread: deque[Change] = deque()
        self._is_receiving = False

    @property
    def position(self) -> Position:
        """The position at which to resume after the changes returned so far.

        It also advances past changes to keys outside the prefix.
        """
        return position_before(self._unread[0].position) if self._unread else self._reader.position

    def _receive(self, wait: float) -> Plan[Change | None]:
        if self._is_receiving:
            raise RuntimeError(
                "another thread or task is reading these changes: each needs its own"
            )
        seconds_left = countdown(wait)
        self._is_receiving = True
        try:
            while not self._unread and not self._runner.is_closed:
                self._unread += yield from self._reader.read(seconds_left())
                if self._reader.is_current and not seconds_left():
                    break
        except NotExecutedError:
            if not self._runner.is_closed:
                raise
        finally:
            self._is_receiving = False
        return self._unread.popleft() if self._unread and not self._runner.is_closed else None


class Changes(_BaseChanges[BlockingRunner]):
    """Yields changes in order, without gaps or duplicates, even when nodes fail.

    The iterator reads only when you ask for a change, so you need not close it.
    """

    def receive(self, *, wait: float = math.inf) -> Change | None:
        """Returns the next change, or None after `wait` seconds without one or once closed.

        Raises:
            PositionTooOldError: the feed no longer contains the next change.
            NoSuchFeedError: the feed was deleted.
            NotExecutedError: the cluster was unavailable for the `timeout` given to `changes`. A
                later call continues at the same position.
        """
        return self._runner.run(self._receive(wait))

    def close(self) -> None:
        """Ends the iteration, even if it runs in another thread."""
        self._runner.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        if (change := self.receive(wait=self._wait)) is None:
            raise StopIteration
        return change

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncChanges(_BaseChanges[AsyncRunner]):
    """`Changes` for `async for` and `async with`. Cancelling a read loses no change."""

    async def receive(self, *, wait: float = math.inf) -> Change | None:
        """Returns the next change, or None after `wait` seconds without one or once closed."""
        return await self._runner.run(self._receive(wait))

    async def close(self) -> None:
        """Ends the iteration, even if it runs in another task."""
        self._runner.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        if (change := await self.receive(wait=self._wait)) is None:
            raise StopAsyncIteration
        return change

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
