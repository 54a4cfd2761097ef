"""`Lock` and `AsyncLock`: distributed locks with the interface of Python's own locks.

Each call of `acquire` creates a separate *contender* for the lock. Its *owner* is the calling
thread or task. Any exception during `acquire`, including a cancellation, withdraws the contender,
even if it has just been granted the lock.
"""

# The signatures follow `threading.Lock`. A lock and its held lock form one mechanism, so this
# module uses the held lock's private members.
# ruff: noqa: ASYNC109, FBT001, FBT002, SLF001

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine, Hashable, Iterator
from functools import partial
from typing import Any, Generic, Literal, TypeVar, overload

from quorate.client.clerk.locks.held import AsyncHeldLock, BaseHeldLock, HeldLock
from quorate.client.clerk.locks.keepers import AsyncKeeper, KeeperThread
from quorate.client.core.coordination.contender import LockTerms
from quorate.client.core.coordination.keeper import cancelled_error
from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.errors import LockLostError, LockTimeoutError

Held = TypeVar("Held", bound=BaseHeldLock)
Keeper = TypeVar("Keeper", bound=KeeperThread | AsyncKeeper)


class _BaseLock(Generic[Held, Keeper]):
    """The base of both locks. It needs no mutex, because each change is one dict operation."""

    def __init__(self, terms: LockTerms, timeout: float | None, keeper: Keeper) -> None:
        self._terms = terms
        self._timeout_us = deadline_after(timeout, 0)
        self._keeper = keeper
        self._attempts: dict[Hashable, Held] = {}  # by owner, from `acquire` until the release
        self._entered: dict[Hashable, Held] = {}  # the `with` blocks in progress
        self._is_cancelled = False

    def locked(self) -> bool:
        """Whether a thread or task holds the lock through this object. The check is local."""
        return any(held.is_held for held in self._granted())

    def cancel(self) -> None:
        """Makes all current and future `acquire` calls on this object raise `NotExecutedError`.

        Holders keep the lock. Any thread or a signal handler may call this.
        """
        self._is_cancelled = True
        for held in self._attempts.copy().values():
            self._keeper.cancel(held._contender)

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._terms}>"

    def _attempt_of(self, owner: Hashable) -> Held | None:
        held = self._attempts.get(owner)
        return None if held is None or held._is_inherited else held

    def _granted(self) -> list[Held]:
        attempts = self._attempts.copy().values()
        return [held for held in attempts if held._is_granted and not held._is_inherited]

    def _begin(
        self, kind: Callable[..., Held], owner: Hashable, limit: float | None
    ) -> tuple[Hashable, Held]:
        """Returns a new attempt, and its key in `_attempts`."""
        if self._is_cancelled:
            raise cancelled_error(self._terms)
        if self._attempt_of(owner) is not None:
            if limit is None:
                raise RuntimeError(
                    f"{self._terms} was acquired through this object and is not released yet; it "
                    "is not reentrant"
                )
            # A wait with a time limit cannot deadlock, so treat it as a separate contender.
            owner = object()
        return owner, kind(self._terms, self._keeper, partial(self._attempts.pop, owner, None))

    def _contend(self, key: Hashable, held: Held, limit: float | None) -> None:
        timeout_us = self._timeout_us if limit is None else deadline_after(limit, 0)
        self._attempts[key] = held
        self._keeper.acquire(held._contender, timeout_us, held._handle)
        if self._is_cancelled:  # the keeper may have seen the cancel before the acquire
            raise cancelled_error(self._terms)

    def _leave(self, key: Hashable, held: Held) -> None:
        self._keeper.release(held._contender)
        self._attempts.pop(key, None)

    def _to_release(self, owner: Hashable) -> Held:
        """Returns the held lock to release: the owner's, or else the oldest.

        In the second case, a lock held by a `with` block is chosen last.
        """
        if (held := self._attempt_of(owner)) is not None and held._is_granted:
            return held
        if not (granted := self._granted()):
            raise RuntimeError(f"{self._terms} was not acquired through this object")
        return min(granted, key=set(self._entered.copy().values()).__contains__)

    def _take_entered(self, owner: Hashable) -> Held:
        """Returns the held lock of the `with` block that is ending, and forgets the block.

        A block may start in one thread or task and end in another, as in a test fixture.
        """
        if owner not in self._entered and len(self._entered) == 1:
            return self._entered.popitem()[1]
        if owner not in self._entered:
            raise RuntimeError(f"this thread or task has not entered {self._terms}")
        entered = self._entered.pop(owner)
        return self._attempt_of(owner) or entered  # the block may have acquired it again


class Lock(_BaseLock[HeldLock, KeeperThread]):
    """A lock, a semaphore slot, or the leadership of an election. Use `with` or `acquire`.

    The object is reusable. Threads may share it, and each thread contends separately.
    """

    @overload
    def acquire(self) -> HeldLock: ...
    @overload
    def acquire(
        self, blocking: bool = True, timeout: float | None = -1
    ) -> HeldLock | Literal[False]: ...
    def acquire(
        self, blocking: bool = True, timeout: float | None = -1
    ) -> HeldLock | Literal[False]:
        """Waits in the lock's queue, and returns the held lock.

        After any exception, the caller leaves the queue. With `blocking=False` or a `timeout` in
        seconds, the call returns False if the lock is not free in time. These arguments override
        the timeout that the lock was created with.

        Raises:
            LockTimeoutError: the lock was not free within the timeout that it was created with.
            UnavailableError: no node answered within whichever timeout applies.
            NotExecutedError: `cancel` was called, or the client is closed.
            CommandError: the lock is in use with a different limit, or the cluster's feature level
                is too low.
            RuntimeError: this thread already holds the lock through this object.
        """
        limit = _limit_of(blocking, timeout)
        key, held = self._begin(HeldLock, threading.current_thread(), limit)
        try:
            self._contend(key, held, limit)
            held._wait_for_grant()
        except BaseException as error:
            self._leave(key, held)
            if limit is None or not isinstance(error, LockTimeoutError):
                raise
            return False
        return held

    def release(self) -> None:
        """Releases the lock that this thread acquired through this object.

        If this thread holds none, releases another thread's. Raises the same errors as
        `HeldLock.release`.
        """
        self._to_release(threading.current_thread()).release()

    def __enter__(self) -> HeldLock:
        held = self._entered[threading.current_thread()] = self.acquire()
        return held

    def __exit__(self, _: object, body_error: BaseException | None, __: object) -> None:
        with _noting_failed_release(body_error):
            self._take_entered(threading.current_thread()).release()


class AsyncLock(_BaseLock[AsyncHeldLock, AsyncKeeper]):
    """A `Lock` for `async with`. Tasks may share it, and each task contends separately."""

    @overload
    async def acquire(self) -> AsyncHeldLock: ...
    @overload
    async def acquire(
        self, blocking: bool = True, timeout: float | None = -1
    ) -> AsyncHeldLock | Literal[False]: ...
    async def acquire(
        self, blocking: bool = True, timeout: float | None = -1
    ) -> AsyncHeldLock | Literal[False]:
        """Like `Lock.acquire`. A task that is cancelled leaves the queue."""
        limit = _limit_of(blocking, timeout)
        key, held = self._begin(AsyncHeldLock, asyncio.current_task(), limit)
        try:
            self._contend(key, held, limit)
            await held._wait_for_grant()
        except BaseException as error:
            self._leave(key, held)
            if limit is None or not isinstance(error, LockTimeoutError):
                raise
            return False
        return held

    def release(self) -> Coroutine[Any, Any, None]:
        """Like `Lock.release`, but must be awaited."""
        # This is not `async def`, because `asyncio.shield` would then look up the owner in a new
        # task, which holds no lock.
        return self._to_release(asyncio.current_task()).release()

    async def __aenter__(self) -> AsyncHeldLock:
        held = self._entered[asyncio.current_task()] = await self.acquire()
        return held

    async def __aexit__(self, _: object, body_error: BaseException | None, __: object) -> None:
        with _noting_failed_release(body_error):
            await self._take_entered(asyncio.current_task()).release()


def _limit_of(blocking: bool, timeout: float | None) -> float | None:
    """Returns how many seconds `acquire` may wait; None if its arguments set no limit."""
    if timeout is None or timeout == -1:
        return None if blocking else 0
    if not blocking:
        raise ValueError("a call that does not block takes no timeout")
    return timeout


@contextlib.contextmanager
def _noting_failed_release(body_error: BaseException | None) -> Iterator[None]:
    """Keeps a failed release from hiding an exception from the body of a `with` block.

    If the body raised, the failure becomes a note on that exception. Otherwise it is raised.
    """
    try:
        yield
    except (LockLostError, RuntimeError) as error:
        if body_error is None:
            raise
        if not isinstance(body_error, LockLostError):
            body_error.add_note(f"and at the end of the block: {error}")
