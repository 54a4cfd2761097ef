"""What `changes` returns."""

import math
from collections import deque
from typing import Generic, Self, TypeVar

from quorate.client.clerk.feeds.runners import AsyncRunner, BlockingRunner, countdown
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.feeds.changes import Change, Position, position_before
from quorate.client.core.feeds.commands import Plan
from quorate.client.core.feeds.reader import FeedReader

Runner = TypeVar("Runner", BlockingRunner, AsyncRunner)


class _BaseChanges(Generic[Runner]):
    def __init__(self, runner: Runner, reader: FeedReader, wait: float) -> None:
        countdown(wait)  # checks it
        self._runner: Runner = runner
        self._reader = reader
        self._wait = wait
        self._unread: deque[Change] = deque()
        self._is_receiving = False

    @property
    def position(self) -> Position:
        """Where to resume after the changes returned so far. It also passes those of other keys."""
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
    """Yields changes in order, none missed and none twice, also when nodes fail.

    It reads only when it is asked for a change, so it need not be closed.
    """

    def receive(self, *, wait: float = math.inf) -> Change | None:
        """Returns the next change; None after `wait` seconds without one, or when it is closed.

        Raises:
            PositionTooOldError: the feed no longer has the next change.
            NoSuchFeedError: the feed was deleted.
            NotExecutedError: no node has served for its `timeout`. A later call continues.
        """
        return self._runner.run(self._receive(wait))

    def close(self) -> None:
        """Ends the iteration, also in another thread."""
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
        """Returns the next change; None after `wait` seconds without one, or when it is closed."""
        return await self._runner.run(self._receive(wait))

    async def close(self) -> None:
        """Ends the iteration, also in another task."""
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
