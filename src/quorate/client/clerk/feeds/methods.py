"""The Clerk methods that read change feeds: `changes`, `listing`, `mirror` and `consume`.

This module also contains the loop behind `consume`, which runs one transaction per change.
`core.feeds.consumer` decides which change to handle next.
"""

import inspect

# Operations have a `timeout`, because only the Clerk can tell whether a write was executed.
# ruff: noqa: ASYNC109
import math
from collections.abc import Awaitable, Callable
from functools import partial

from quorate.client.clerk.feeds.mirrors import DEFAULT_MAX_AGE_S, AsyncMirror, Mirror, load_mirror
from quorate.client.clerk.feeds.readers import (
    AsyncChanges,
    AsyncRunner,
    BlockingRunner,
    Changes,
    countdown,
)
from quorate.client.clerk.transactions import AsyncTransaction, Transaction
from quorate.client.clerk.waiting import AsyncWaits, BlockingWaits
from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.feeds.changes import Change, Position, as_position
from quorate.client.core.feeds.commands import encode_prefix
from quorate.client.core.feeds.consumer import Consumer
from quorate.client.core.feeds.listing import Listing, list_values
from quorate.client.core.feeds.reader import open_reader

Handler = Callable[[Transaction, Change], object]
AsyncHandler = Callable[[AsyncTransaction, Change], Awaitable[object]]


class FeedMethods:
    """The feed methods of `Clerk`. `timeout` limits how long the cluster may be unavailable."""

    _waiting: BlockingWaits

    def transaction[Result](
        self, change: Callable[[Transaction], Result], *, timeout: float | None = None
    ) -> Result:
        raise NotImplementedError

    def changes(
        self,
        prefix: bytes | str,
        *,
        after: Position | str | bytes | None = None,
        wait: float = math.inf,
        timeout: float | None = None,
    ) -> Changes:
        """Returns an iterator over the changes to keys that start with `prefix`.

        Iteration starts after the position `after`, by default after this call, and ends after
        `wait` seconds without a change.

        Raises:
            NoSuchFeedError: no feed covers the prefix.
            PositionTooOldError: the feed does not contain all changes after the position.
        """
        runner = BlockingRunner(self._waiting, timeout)
        reader = runner.run(open_reader(encode_prefix(prefix), as_position("after", after)))
        return Changes(runner, reader, wait)

    def listing(self, prefix: bytes | str, *, timeout: float | None = None) -> Listing:
        """Returns a snapshot of the string keys that start with `prefix`, and its position.

        Keys of other types are omitted. A feed must cover the prefix.
        """
        runner = BlockingRunner(self._waiting, timeout)
        values, reader = runner.run(list_values(encode_prefix(prefix)))
        return Listing(dict(values), reader.position)

    def mirror(
        self,
        prefix: bytes | str,
        *,
        max_age: float = DEFAULT_MAX_AGE_S,
        timeout: float | None = None,
    ) -> Mirror:
        """Returns a mapping of the string keys under `prefix`, kept up to date until closed.

        Reads raise `StaleMirrorError` while the mapping may be more than `max_age` seconds old.
        """
        runner = BlockingRunner(self._waiting, timeout)
        state = runner.run(load_mirror(encode_prefix(prefix), max_age))
        return Mirror(runner.with_timeout(None), state, max_age)

    def consume(
        self,
        prefix: bytes | str,
        name: bytes | str,
        handle: Handler,
        *,
        start: Position | str | bytes | None = None,
        wait: float = math.inf,
        timeout: float | None = None,
    ) -> int:
        """Runs `handle(t, change)` in a transaction for each change under `prefix`, exactly once.

        The same transaction stores the position of the consumer `name`. A new consumer starts after
        `start`, or by default at the feed's first change. If the feed has already dropped that
        change, the call raises `PositionTooOldError`.

        The call ends after `wait` seconds without a change, or when the Clerk is closed. It returns
        the number of changes handled.

        An exception from `handle` propagates, and the next call starts with the same change.
        """
        consumer = Consumer(encode_prefix(prefix), name, as_position("start", start))
        runner = BlockingRunner(self._waiting, timeout)
        transact = partial(self.transaction, timeout=timeout)
        return _run_consumer(consumer, handle, wait, runner, transact)


class AsyncFeedMethods:
    """The feed methods of `AsyncClerk`; see `FeedMethods`."""

    _waiting: AsyncWaits

    async def transaction[Result](
        self,
        change: Callable[[AsyncTransaction], Awaitable[Result]],
        *,
        timeout: float | None = None,
    ) -> Result:
        raise NotImplementedError

    async def changes(
        self,
        prefix: bytes | str,
        *,
        after: Position | str | bytes | None = None,
        wait: float = math.inf,
        timeout: float | None = None,
    ) -> AsyncChanges:
        """Like `Clerk.changes`: `async for change in await clerk.changes(prefix)`."""
        runner = AsyncRunner(self._waiting, timeout)
        reader = await runner.run(open_reader(encode_prefix(prefix), as_position("after", after)))
        return AsyncChanges(runner, reader, wait)

    async def listing(self, prefix: bytes | str, *, timeout: float | None = None) -> Listing:
        """Like `Clerk.listing`."""
        runner = AsyncRunner(self._waiting, timeout)
        values, reader = await runner.run(list_values(encode_prefix(prefix)))
        return Listing(dict(values), reader.position)

    async def mirror(
        self,
        prefix: bytes | str,
        *,
        max_age: float = DEFAULT_MAX_AGE_S,
        timeout: float | None = None,
    ) -> AsyncMirror:
        """Like `Clerk.mirror`: `async with await clerk.mirror(prefix) as values`."""
        runner = AsyncRunner(self._waiting, timeout)
        state = await runner.run(load_mirror(encode_prefix(prefix), max_age))
        return AsyncMirror(runner.with_timeout(None), state, max_age)

    async def consume(
        self,
        prefix: bytes | str,
        name: bytes | str,
        handle: AsyncHandler,
        *,
        start: Position | str | bytes | None = None,
        wait: float = math.inf,
        timeout: float | None = None,
    ) -> int:
        """Like `Clerk.consume`, with `await handle(t, change)`."""
        consumer = Consumer(encode_prefix(prefix), name, as_position("start", start))
        runner = AsyncRunner(self._waiting, timeout)
        transact = partial(self.transaction, timeout=timeout)
        return await _run_async_consumer(consumer, handle, wait, runner, transact)


def _run_consumer(
    consumer: Consumer,
    handle: Handler,
    wait: float,
    runner: BlockingRunner,
    transact: Callable[[Callable[[Transaction], bytes | None]], bytes | None],
) -> int:
    """Runs the loop of `consume`; returns the number of changes that this call committed."""

    def attempt(change: Change, t: Transaction) -> bytes | None:
        found = t.get_or_none(consumer.key)
        if found == consumer.stored:
            # An async handler would do nothing here, and its change would count as handled.
            if inspect.iscoroutine(result := handle(t, change)):
                result.close()
                raise TypeError("handle must be a plain function; `AsyncClerk` takes an async one")
            t.put(consumer.key, str(change.position))
        return found

    handled = 0
    try:
        while (change := runner.run(_next_change(consumer, wait))) is not None:
            handled += consumer.note_transaction(transact(partial(attempt, change)))
    except NotExecutedError:
        if not runner.is_closed:
            raise
    return handled


async def _run_async_consumer(
    consumer: Consumer,
    handle: AsyncHandler,
    wait: float,
    runner: AsyncRunner,
    transact: Callable[
        [Callable[[AsyncTransaction], Awaitable[bytes | None]]], Awaitable[bytes | None]
    ],
) -> int:
    """Like `_run_consumer`, for an async handler."""

    async def attempt(change: Change, t: AsyncTransaction) -> bytes | None:
        found = await t.get_or_none(consumer.key)
        if found == consumer.stored:
            if not inspect.isawaitable(handling := handle(t, change)):
                raise TypeError("handle must be an async function; `Clerk` takes a plain one")
            await handling
            t.put(consumer.key, str(change.position))
        return found

    handled = 0
    try:
        while (change := await runner.run(_next_change(consumer, wait))) is not None:
            handled += consumer.note_transaction(await transact(partial(attempt, change)))
    except NotExecutedError:
        if not runner.is_closed:
            raise
    return handled


def _next_change(consumer: Consumer, wait: float) -> Plan[Change | None]:
    """Returns the consumer's next change, or None after `wait` seconds without one."""
    seconds_left = countdown(wait)
    while True:
        change = yield from consumer.next_change(seconds_left())
        if change is not None or (consumer.is_current and not seconds_left()):
            return change
