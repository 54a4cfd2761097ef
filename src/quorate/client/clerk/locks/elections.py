"""Leader elections for applications, as returned by `Clerk.election`.

An election is a lock whose holder announces a value. Other clients can read that value, or observe
changes of the leader.
"""

# Methods take a `timeout`, because only the Clerk can distinguish a lock that is taken from a
# cluster that does not answer.
# ruff: noqa: ASYNC109

from collections.abc import AsyncIterator, Iterator

from quorate.client.clerk.locks.acquiring import AsyncLock, Lock
from quorate.client.clerk.locks.keepers import AsyncKeeper, KeeperThread
from quorate.client.clerk.waiting import AsyncWaits, BlockingWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.coordination.contender import LockTerms, with_value
from quorate.client.core.coordination.scripts import ElectedLeader, leader_channel, read_leader
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.blocking import BlockingDriver
from quorate.runtime.clock import monotonic_us


class Election:
    """Chooses one leader among its candidates, in order of arrival."""

    def __init__(
        self,
        terms: LockTerms,
        keeper: KeeperThread,
        driver: BlockingDriver[ClerkCore],
        waiting: BlockingWaits,
    ) -> None:
        self._terms = terms
        self._keeper = keeper
        self._driver = driver
        self._waiting = waiting

    def lead(self, value: bytes | str, *, timeout: float | None = None) -> Lock:
        """Returns a lock; its holder is the leader, and others can read its `value`."""
        return Lock(with_value(self._terms, value), timeout, self._keeper)

    def leader(self, *, timeout: float | None = None) -> ElectedLeader | None:
        """Returns the current leader, or None if there is no leader."""
        return self._driver.execute(read_leader(self._terms), timeout).leader

    def observe(self, *, timeout: float | None = None) -> Iterator[ElectedLeader | None]:
        """Yields the current leader or None, and then each change, until the Clerk is closed.

        A leader that is gone before it can be read is skipped. `timeout` limits how long the
        cluster may be unavailable.
        """
        command = [b"SUBSCRIBE", leader_channel(self._terms.name)]
        with self._waiting.subscribe([command], timeout) as changes:
            last = None
            while not self._waiting.is_closed:
                reading = self._driver.execute(read_leader(self._terms), timeout)
                lease_end = deadline_after(reading.lease_left_s, monotonic_us())
                if last is None or reading.leader != last.leader:
                    yield reading.leader
                last = reading
                changes.receive(wait=seconds_until(lease_end, monotonic_us()))
                while changes.receive(wait=0) is not None:  # one read covers all queued messages
                    pass


class AsyncElection:
    """An `Election` for asyncio."""

    def __init__(
        self,
        terms: LockTerms,
        keeper: AsyncKeeper,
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
        """Returns the current leader, or None if there is no leader."""
        return (await self._driver.execute(read_leader(self._terms), timeout)).leader

    async def observe(self, *, timeout: float | None = None) -> AsyncIterator[ElectedLeader | None]:
        """Yields the current leader or None, and then each change, like `Election.observe`."""
        command = [b"SUBSCRIBE", leader_channel(self._terms.name)]
        async with await self._waiting.subscribe([command], timeout) as changes:
            last = None
            while not self._waiting.is_closed:
                reading = await self._driver.execute(read_leader(self._terms), timeout)
                lease_end = deadline_after(reading.lease_left_s, monotonic_us())
                if last is None or reading.leader != last.leader:
                    yield reading.leader
                last = reading
                await changes.receive(wait=seconds_until(lease_end, monotonic_us()))
                while await changes.receive(wait=0) is not None:  # one read covers all of them
                    pass
