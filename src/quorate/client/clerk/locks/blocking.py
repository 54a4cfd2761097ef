"""The locks and elections of a `Clerk`."""

import math
import threading
from collections.abc import Callable, Iterator
from functools import partial

from quorate.client.clerk.locks.held import BaseHeldLock, BaseLock, noting_failed_release
from quorate.client.clerk.locks.thread import KeeperThread
from quorate.client.clerk.subscriptions import Subscription
from quorate.client.clerk.waiting import BlockingWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.coordination.contender import LockTerms, with_value
from quorate.client.core.coordination.scripts import ElectedLeader, leader_channel, read_leader
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.notices import log
from quorate.runtime.clock import monotonic_us


class HeldLock(BaseHeldLock):
    """A lock that was acquired. Its lease is renewed in the background until the release.

    Any thread may use it.
    """

    def __init__(self, terms: LockTerms, keeper: KeeperThread, forget: Callable[[], None]) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._changed = threading.Condition(self._mutex)

    def release(self) -> None:
        """Gives the lock to the next contender. Waits for the cluster's answer for at most 5 s.

        Raises:
            LockLostError: the lock was lost before, so the work may have overlapped with another's.
            RuntimeError: it was released already.
        """
        try:
            was_held = self._begin_release()
        finally:  # also after Ctrl-C, or the lease would be renewed for ever
            self._keeper.release(self._contender)
        if was_held:
            self._wait_until(lambda: self._is_ended)
        self._finish_release()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits for the loss, the release or the timeout; returns whether the lock is lost."""
        deadline = deadline_after(timeout, monotonic_us())
        while remaining := self.remaining:
            left = math.inf if deadline is None else seconds_until(deadline, monotonic_us())
            if not left:
                break
            self._wait_until(lambda: self._has_stopped_holding, min(left, remaining))
        return self._loss is not None

    def _acquire(self, timeout_us: int | None) -> None:
        self._keeper.acquire(self._contender, timeout_us, self._handle)
        self._wait_until(lambda: self._is_decided)
        if self._error is not None:
            raise self._error

    def _wait_until(self, condition: Callable[[], bool], timeout: float | None = None) -> None:
        with self._changed:
            self._changed.wait_for(condition, timeout)

    def _wake_waiters(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _call_back(self, callback: Callable[[], object]) -> None:
        try:
            threading.Thread(target=callback, name="quorate lost lock", daemon=True).start()
        except RuntimeError as error:  # too many threads, or the interpreter is exiting
            log.error("the callback for %s was not called: %s", self._contender.terms, error)


class Lock(BaseLock[HeldLock]):
    """A lock, a place of a semaphore, or the lead of an election; for `with`, or `acquire`.

    It may be used many times. Threads may share it: each is a contender of its own.
    """

    def __init__(self, terms: LockTerms, timeout: float | None, keeper: KeeperThread) -> None:
        super().__init__(terms, timeout)
        self._keeper = keeper

    def acquire(self) -> HeldLock:
        """Waits for its turn, and returns the held lock. Any exception makes it leave the queue.

        Raises:
            LockTimeoutError: the lock was not free within the timeout.
            UnavailableError: no node answered within the timeout.
            CommandError: it is in use with another limit, or the feature level is too low.
            RuntimeError: this thread holds it through this object already.
        """
        owner = threading.current_thread()
        self._check_not_held(owner)
        held = HeldLock(self._terms, self._keeper, partial(self._owners.discard, owner))
        try:
            self._owners.add(owner)
            held._acquire(self._timeout_us)  # noqa: SLF001 - the two classes are one mechanism
        except BaseException:
            self._owners.discard(owner)
            self._keeper.release(held._contender)  # noqa: SLF001
            raise
        return held

    def __enter__(self) -> HeldLock:
        held = self._entered[threading.current_thread()] = self.acquire()
        return held

    def __exit__(self, _: object, body_error: BaseException | None, __: object) -> None:
        with noting_failed_release(body_error):
            self._take_entered(threading.current_thread()).release()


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
        """Returns the present leader; None if there is none."""
        return self._driver.execute(read_leader(self._terms), timeout).leader

    def observe(self, *, timeout: float | None = None) -> Iterator[ElectedLeader | None]:
        """Yields the present leader or None, and then each change, until the Clerk is closed.

        A leader that has gone again before it could be read is left out. `timeout` limits how long
        no node may serve.
        """
        command = [b"SUBSCRIBE", leader_channel(self._terms.name)]
        with Subscription(self._waiting.subscribe([command], timeout)) as changes:
            last = None
            while not self._waiting.is_closed:
                reading = self._driver.execute(read_leader(self._terms), timeout)
                lease_end = deadline_after(reading.lease_left_s, monotonic_us())
                if last is None or reading.leader != last.leader:
                    yield reading.leader
                last = reading
                changes.receive(wait=seconds_until(lease_end, monotonic_us()))
                while changes.receive(wait=0) is not None:  # one reading covers them all
                    pass
