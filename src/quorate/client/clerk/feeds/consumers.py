"""Runs a consumer: one transaction for each change. `core.feeds.consumer` makes the decisions."""

import inspect
from collections.abc import Awaitable, Callable
from functools import partial

from quorate.client.clerk.feeds.runners import AsyncRunner, BlockingRunner, countdown
from quorate.client.clerk.transactions import AsyncTransaction, Transaction
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.feeds.changes import Change
from quorate.client.core.feeds.commands import Plan
from quorate.client.core.feeds.consumer import Consumer

Handler = Callable[[Transaction, Change], object]
AsyncHandler = Callable[[AsyncTransaction, Change], Awaitable[object]]


def run_consumer(
    consumer: Consumer,
    handle: Handler,
    wait: float,
    runner: BlockingRunner,
    transact: Callable[[Callable[[Transaction], bytes | None]], bytes | None],
) -> int:
    """Returns how many changes this call has committed."""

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


async def run_async_consumer(
    consumer: Consumer,
    handle: AsyncHandler,
    wait: float,
    runner: AsyncRunner,
    transact: Callable[
        [Callable[[AsyncTransaction], Awaitable[bytes | None]]], Awaitable[bytes | None]
    ],
) -> int:
    """Like `run_consumer`, for an async handler."""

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
    """Returns None after `wait` seconds without a change."""
    seconds_left = countdown(wait)
    while True:
        change = yield from consumer.next_change(seconds_left())
        if change is not None or (consumer.is_current and not seconds_left()):
            return change
