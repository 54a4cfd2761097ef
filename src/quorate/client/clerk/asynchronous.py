"""`AsyncClerk`, the asyncio client. The methods it shares with `Clerk` are in `base`."""

# Operations have a `timeout`, because only the Clerk can tell whether a write was executed.
# ruff: noqa: ASYNC109

import contextlib
import random
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Self

from quorate.client.clerk.base import BaseClerk, Builder
from quorate.client.clerk.feeds.methods import AsyncFeedMethods
from quorate.client.clerk.handles.modes import Async
from quorate.client.clerk.locks.acquiring import AsyncLock
from quorate.client.clerk.locks.elections import AsyncElection
from quorate.client.clerk.locks.keepers import AsyncKeeper
from quorate.client.clerk.subscriptions import AsyncSubscription
from quorate.client.clerk.transactions import AsyncTransaction, run_async_transaction
from quorate.client.clerk.waiting import AsyncWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.waiting import subscribe_commands
from quorate.client.core.coordination.contender import lock_terms
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.engine.route import Route
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.dialer import Dialer
from quorate.runtime.clock import monotonic_us


class AsyncClerk(BaseClerk[Async], AsyncFeedMethods):
    """An asyncio client of a cluster. Reads are linearizable; writes are executed at most once.

        async with AsyncClerk("db1:7001,db2:7001,db3:7001") as clerk:
            await clerk.put("greeting", "hello", timeout=5)
            await clerk.get("greeting")  # b"hello"

    The arguments, methods and errors are the same as for `Clerk`. Methods are awaited, and `scan`
    is an asynchronous iterator. Only one event loop can use the Clerk at a time; a call from a
    second loop raises `RuntimeError`.

    The Clerk connects on the first call. Any number of tasks may call it concurrently; they share
    one connection and one session, except for calls with `wait` and subscriptions. Cancelling a
    call has the same effect as a timeout.
    """

    def _make_drivers(self, route: Route, dialer: Dialer) -> None:
        new_core = partial(ClerkCore, route, random.SystemRandom())
        self._driver = AsyncDriver(new_core, dialer, route.cluster)
        self._waiting = AsyncWaits(self._driver, route, dialer)
        self._keeper = AsyncKeeper(route, dialer)

    @staticmethod
    def _executing(build: Builder) -> Callable[..., Any]:
        async def method(self: AsyncClerk, *arguments: object, **options: object) -> object:
            return await self._driver.execute(*build(self, *arguments, **options))

        return method

    def _mode(self, timeout: float | None) -> Async:
        def execute[OperationResult](
            operation: Operation[OperationResult],
        ) -> Awaitable[OperationResult]:
            return (self._waiting if operation.waits else self._driver).execute(operation, timeout)

        return Async(execute)

    async def subscribe(
        self,
        *channels: bytes | str,
        patterns: Iterable[bytes | str] = (),
        timeout: float | None = None,
    ) -> AsyncSubscription:
        """Returns a subscription that yields every message published from now on, or a gap.

        Patterns are globs, such as `"news.*"`. `timeout` limits how long the cluster may be
        unavailable.
        """
        commands = subscribe_commands(channels, patterns)
        return await self._waiting.subscribe(commands, timeout)

    async def transaction[Result](
        self,
        change: Callable[[AsyncTransaction], Awaitable[Result]],
        *,
        timeout: float | None = None,
    ) -> Result:
        """Runs `await change(t)` as an atomic transaction, and returns its result.

        `change` reads with `await t.get(...)` and `await t.get_or_none(...)`, and writes with
        `t.put(...)` and `t.delete(...)`. Nothing is written until `change` returns. All writes then
        take effect at one instant, provided that no key it read has changed in the meantime.
        Otherwise `change` runs again from the start, until the timeout. Avoid side effects that
        must not happen twice.

        `t` also provides `list`, `hash` and the other collections. If a write fails because of a
        collection's contents, the other writes stay in effect, and `PartlyExecutedError` is raised.

        If `change` raises an exception, nothing is written.
        """
        deadline = deadline_after(timeout, monotonic_us())

        def execute[OperationResult](
            operation: Operation[OperationResult],
        ) -> Awaitable[OperationResult]:
            return self._driver.execute(operation, seconds_until(deadline, monotonic_us()))

        return await run_async_transaction(change, execute)

    def lock(
        self, name: bytes | str, *, ttl: float = 10, timeout: float | None = None
    ) -> AsyncLock:
        """Returns the named lock, for `async with`. Waiters acquire it in order of arrival.

        The lease lasts `ttl` seconds and is renewed in the background. `timeout` limits the wait; 0
        tries once.
        """
        return AsyncLock(lock_terms(name, 1, ttl), timeout, self._keeper)

    def semaphore(
        self, name: bytes | str, limit: int, *, ttl: float = 10, timeout: float | None = None
    ) -> AsyncLock:
        """Like `lock`, but allows up to `limit` holders at a time."""
        return AsyncLock(lock_terms(name, limit, ttl), timeout, self._keeper)

    def election(self, name: bytes | str, *, ttl: float = 10) -> AsyncElection:
        """Returns the named election. A leader that dies is replaced after `ttl` seconds."""
        return AsyncElection(lock_terms(name, 1, ttl), self._keeper, self._driver, self._waiting)

    async def close(self) -> None:
        """Releases all locks and sessions, and disconnects.

        Calls in progress end as if they had timed out.
        """
        async with contextlib.AsyncExitStack() as rest:  # runs even after a cancellation
            rest.push_async_callback(self._keeper.close)
            rest.push_async_callback(self._driver.close)
            # Close this first, so that a feed consumer can tell why its transaction fails.
            await self._waiting.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
