"""The locks and elections of an `AsyncClerk`."""

# Only the Clerk can tell a lock that is taken from a cluster that does not answer.
# ruff: noqa: ASYNC109

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial

from quorate.client.clerk.locks.driver import KeeperDriver
from quorate.client.clerk.locks.held import BaseHeldLock, BaseLock, noting_failed_release
from quorate.client.clerk.subscriptions import AsyncSubscription
from quorate.client.clerk.waiting import AsyncWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.coordination.contender import LockTerms, with_value
from quorate.client.core.coordination.scripts import ElectedLeader, leader_channel, read_leader
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.runtime.clock import monotonic_us


class AsyncHeldLock(BaseHeldLock):
    """A `HeldLock` for asyncio. Its lease is renewed only while the event loop runs."""

    def __init__(self, terms: LockTerms, keeper: KeeperDriver, forget: Callable[[], None]) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()

    async def release(self) -> None:
        """Gives the lock to the next contender; raises like `HeldLock.release`.

        If it is cancelled, the release goes on in the background.
        """
        if _running_loop() is not self._loop:  # else it would count as released, and stay held
            raise RuntimeError(f"{self._contender.terms} belongs to another event loop")
        was_held = self._begin_release()
        self._keeper.release(self._contender)
        if was_held:
            await self._wait_until(lambda: self._is_ended)
        self._finish_release()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits for the loss, the release or the timeout; returns whether the lock is lost."""
        now = monotonic_us()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds_until(deadline_after(timeout, now), now)):
                await self._wait_until(lambda: not self.is_held)
        return not self.is_held and self._loss is not None

    async def _acquire(self, timeout_us: int | None) -> None:
        self._keeper.acquire(self._contender, timeout_us, self._handle)
        await self._wait_until(lambda: self._is_decided)
        if self._error is not None:
            raise self._error

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()

    def _wake_waiters(self) -> None:
        if _running_loop() is self._loop:
            self._changed.set()
        else:  # another thread has asked `is_held`
            self._call_back(self._changed.set)

    def _call_back(self, callback: Callable[[], object]) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(callback)


class AsyncLock(BaseLock[AsyncHeldLock]):
    """A `Lock` for `async with`. Tasks may share it: each is a contender of its own."""

    def __init__(self, terms: LockTerms, timeout: float | None, keeper: KeeperDriver) -> None:
        super().__init__(terms, timeout)
        self._keeper = keeper

    async def acquire(self) -> AsyncHeldLock:
        """Waits for its turn; raises like `Lock.acquire`. If cancelled, it leaves the queue."""
        owner = asyncio.current_task()
        self._check_not_held(owner)
        held = AsyncHeldLock(self._terms, self._keeper, partial(self._owners.discard, owner))
        try:
            self._owners.add(owner)
            await held._acquire(self._timeout_us)  # noqa: SLF001 - the two classes are one mechanism
        except BaseException as error:
            self._owners.discard(owner)
            if not isinstance(error, GeneratorExit | RuntimeError):  # not in the Clerk's event loop
                self._keeper.release(held._contender)  # noqa: SLF001
            raise
        return held

    async def __aenter__(self) -> AsyncHeldLock:
        held = self._entered[asyncio.current_task()] = await self.acquire()
        return held

    async def __aexit__(self, _: object, body_error: BaseException | None, __: object) -> None:
        with noting_failed_release(body_error):
            await self._take_entered(asyncio.current_task()).release()


class AsyncElection:
    """An `Election` for asyncio."""

    def __init__(
        self,
        terms: LockTerms,
        keeper: KeeperDriver,
        driver: AsyncDriver[ClerkCore],
        waiting: AsyncWaits,
    ) -> None:
        self._terms = terms
        self._keeper = keeper
        self._driver = driver
        self._waiting = waiting

    def lead(self, value: bytes | str, *, timeout: float | None = None) -> AsyncLock:
        """Returns a lock; its holder is the leader, and others can read its `value`."""
        return AsyncLock(with_value(self._terms, value), timeout, self._keeper)

    async def leader(self, *, timeout: float | None = None) -> ElectedLeader | None:
        """Returns the present leader; None if there is none."""
        return (await self._driver.execute(read_leader(self._terms), timeout)).leader

    async def observe(self, *, timeout: float | None = None) -> AsyncIterator[ElectedLeader | None]:
        """Yields the present leader or None, and then each change, like `Election.observe`."""
        command = [b"SUBSCRIBE", leader_channel(self._terms.name)]
        async with AsyncSubscription(await self._waiting.subscribe([command], timeout)) as changes:
            last = None
            while not self._waiting.is_closed:
                reading = await self._driver.execute(read_leader(self._terms), timeout)
                lease_end = deadline_after(reading.lease_left_s, monotonic_us())
                if last is None or reading.leader != last.leader:
                    yield reading.leader
                last = reading
                await changes.receive(wait=seconds_until(lease_end, monotonic_us()))
                while await changes.receive(wait=0) is not None:  # one reading covers them all
                    pass


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
