"""`Lock` and `AsyncLock`: distributed locks with the interface of Python's own locks.

Each call of `acquire` creates a separate *contender* for the lock. Any exception during `acquire`,
including a cancellation, withdraws the contender, even if it has just been granted the lock.

Many contenders may share one object, and each has its own token and lease. So the end of a `with`
block must release the contender that its start created. The thread or task cannot tell which one
that is, because a generator may continue in another. Instead, each block gets an `__exit__` of its
own (`_ExitPerBlock`). Only `release()` and explicit calls of `__exit__` rely on their `_Owner`.

A signal handler may raise at the first instruction of `__exit__`, which no `try` can cover. That is
likely, because a signal that arrives during the block's last operation is handled there. So the
block of a `with` statement also ends when the statement drops its `__exit__` (`_Block.guard`).
"""

# The signatures follow `threading.Lock`. A lock and its held lock form one mechanism, so this
# module uses the held lock's private members.
# ruff: noqa: ASYNC109, FBT001, FBT002, SLF001

import asyncio
import contextlib
import inspect
import opcode
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from traceback import walk_stack
from types import FrameType
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, overload

from quorate.client.clerk.locks.held import AsyncHeldLock, BaseHeldLock, HeldLock
from quorate.client.clerk.locks.keepers import AsyncKeeper, KeeperThread
from quorate.client.core.coordination.contender import LockTerms
from quorate.client.core.coordination.keeper import cancelled_error
from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.errors import LockLostError, LockTimeoutError


class _Owner(NamedTuple):
    """Identifies the caller of a lock's method."""

    runner: object
    """The thread or task."""
    scope: object
    """The innermost running generator, or else the `runner`."""

    def own[Held: BaseHeldLock](self, owners: dict[Held, _Owner]) -> list[Held]:
        """Returns the locks of this scope, or else those of this runner, newest first."""
        locks = list(reversed(owners))
        in_scope = [held for held in locks if owners[held].scope == self.scope]
        return in_scope or [held for held in locks if owners[held].runner is self.runner]


def _owner_in(runner: object, generator_flag: int) -> _Owner:
    frames = (frame for frame, _ in walk_stack(sys._getframe(1)))
    generator = next((frame for frame in frames if frame.f_code.co_flags & generator_flag), None)
    return _Owner(runner, _key_of(generator) or runner)


def _key_of(frame: FrameType | None) -> object:
    """Identifies a frame without keeping its variables, such as an abandoned generator, alive."""
    return frame and (id(frame), frame.f_code)


class _Block:
    """A `with` block. It exists as long as its `__exit__` does."""

    held: Any = None
    guard: weakref.ref[Any] | None = None
    """Refers to what a `with` statement has yet to run: `__exit__`, or the coroutine of
    `__aexit__`. Its callback ends the block. A completed exit removes the guard, because a signal's
    exception would be lost in the callback. Other callers get no guard, because they may drop
    `__exit__` and release later, as after `ExitStack.pop_all`.
    """

    def start_exit(self, method: Callable[..., object], *error: object) -> object:
        """Calls `__aexit__`, and moves the guard to the coroutine, which outlives the call."""
        coroutine = method(*error)
        if self.guard is not None:
            self.guard = weakref.ref(coroutine, self.guard.__callback__)
        return coroutine


_WITH_LOOKUP = opcode.opmap["LOAD_SPECIAL"]


_starting: weakref.WeakValueDictionary[object, _Block] = weakref.WeakValueDictionary()
"""The blocks that `__enter__` has yet to see, by the frame that has looked up their `__exit__`."""


class _ExitPerBlock:
    """Binds `__exit__` to a new block at each lookup.

    A `with` statement and an `ExitStack` both look up `__exit__` first, and then call `__enter__`
    from the same frame.
    """

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: object, kind: type | None = None) -> Callable[..., object]:
        frame = sys._getframe().f_back
        block = _starting[_key_of(frame)] = _Block()
        bound = partial(self._method.__get__(lock, kind), block=block)
        if frame is not None and frame.f_code.co_code[frame.f_lasti] == _WITH_LOOKUP:
            if isinstance(lock, AsyncLock):
                bound = partial(block.start_exit, bound)
            block.guard = weakref.ref(bound)
        return bound


class _BaseLock[Held: BaseHeldLock, Keeper: KeeperThread | AsyncKeeper]:
    """The base of both locks. It needs no mutex, because each change is one container operation."""

    def __init__(self, terms: LockTerms, timeout: float | None, keeper: Keeper) -> None:
        self._terms = terms
        self._timeout_us = deadline_after(timeout, 0)
        self._keeper = keeper
        self._attempts: dict[Held, _Owner] = {}  # from `acquire` until the release
        self._entered: dict[Held, tuple[_Owner, weakref.ref[_Block]]] = {}  # the running blocks
        self._is_cancelled = False

    def locked(self) -> bool:
        """Whether a thread or task holds the lock through this object. The check is local."""
        return any(held.is_held for held in self._granted())

    def cancel(self) -> None:
        """Makes all current and future `acquire` calls on this object raise `NotExecutedError`.

        Holders keep the lock. Any thread or a signal handler may call this.
        """
        self._is_cancelled = True
        for held in self._attempts.copy():
            self._keeper.cancel(held._contender)

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._terms}>"

    def _granted(self) -> dict[Held, _Owner]:
        attempts = self._attempts.copy().items()
        return {
            held: owner for held, owner in attempts if held._is_granted and not held._is_inherited
        }

    def _begin(self, kind: Callable[..., Held], caller: _Owner, limit: float | None) -> Held:
        if self._is_cancelled:
            raise cancelled_error(self._terms)
        # The scope alone proves nothing, because a finished generator's key may be used again.
        owners = (owner for held, owner in self._attempts.copy().items() if not held._is_inherited)
        is_nested = any(own.runner is caller.runner and own.scope in caller for own in owners)
        if limit is None and self._terms.limit == 1 and is_nested:
            raise RuntimeError(
                f"{self._terms} was acquired through this object and is not released yet; it is "
                "not reentrant"
            )
        return kind(self._terms, self._keeper, self._forget)

    def _contend(self, held: Held, caller: _Owner, limit: float | None) -> None:
        timeout_us = self._timeout_us if limit is None else deadline_after(limit, 0)
        self._attempts[held] = caller
        self._keeper.acquire(held._contender, timeout_us, held._handle)
        if self._is_cancelled:  # the keeper may have seen the cancel before the acquire
            raise cancelled_error(self._terms)

    def _forget(self, held: Held) -> None:
        self._attempts.pop(held, None)

    def _leave(self, held: Held) -> None:
        self._keeper.release(held._contender)
        self._forget(held)
        self._entered.pop(held, None)

    def _to_release(self, caller: _Owner) -> Held:
        """Returns the caller's held lock, or else the oldest. Those of blocks are chosen last."""
        if not (granted := self._granted()):
            raise RuntimeError(f"{self._terms} was not acquired through this object")
        return min(caller.own(granted) or granted, key=self._entered.__contains__)

    def _start_block(self, held: Held, caller: _Owner, frame: FrameType | None) -> Held:
        block = _starting.pop(_key_of(frame), None) or _Block()
        block.held = held
        self._entered[held] = caller, weakref.ref(block)
        if block.guard is not None:
            block.guard = weakref.ref(block.guard(), lambda _: self._abandon_block(held, caller))
        return held

    def _abandon_block(self, held: Held, caller: _Owner) -> None:
        """Releases the lock of a block whose exit has not completed, without waiting."""
        if held in self._entered:
            self._leave(self._successor_of(held, caller))
        self._leave(held)

    def _end_block(self, block: _Block | None, caller: _Owner) -> Held:
        """Forgets a block, and returns the held lock to release.

        An explicit call of `__exit__` has no block. It ends one that has no `__exit__` of its own:
        the caller's newest, or else the oldest.
        """
        held: Any = block and block.held
        while self._entered.pop(held, None) is None:  # it repeats if another thread was faster
            entered = self._entered.copy().items()
            if not (unbound := {each: owner for each, (owner, ref) in entered if ref() is None}):
                raise RuntimeError(f"no `with` block has entered {self._terms}")
            held = next(iter(caller.own(unbound) or unbound))
        return self._successor_of(held, caller)

    def _successor_of(self, held: Held, caller: _Owner) -> Held:
        """Returns a block's lock, which it may have acquired again, as `Condition.wait` does."""
        again = [each for each in caller.own(self._granted()) if each not in self._entered]
        return again[0] if again and held._is_released else held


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
            RuntimeError: this thread already holds the lock through this object, and the limit
                is 1.
        """
        limit, caller = _limit_of(blocking, timeout), _thread()
        held = self._begin(HeldLock, caller, limit)
        try:
            self._contend(held, caller, limit)
            held._wait_for_grant()
        except BaseException as error:
            self._leave(held)
            if limit is None or not isinstance(error, LockTimeoutError):
                raise
            return False
        return held

    def release(self) -> None:
        """Releases the lock that this thread acquired through this object.

        If this thread holds none, releases another thread's. Raises the same errors as
        `HeldLock.release`.
        """
        self._to_release(_thread()).release()

    def __enter__(self) -> HeldLock:
        held = self.acquire()
        try:
            return self._start_block(held, _thread(), sys._getframe().f_back)
        except BaseException:  # Ctrl-C; no `__exit__` follows
            self._leave(held)
            raise

    def __exit__(
        self,
        _: object,
        body_error: BaseException | None,
        __: object,
        *,
        block: _Block | None = None,
    ) -> None:
        try:
            with _noting_failed_release(body_error):
                self._end_block(block, _thread()).release()
        except BaseException:  # Ctrl-C may have come before the release
            if block and block.held:
                self._leave(block.held)
            raise
        if block:
            block.guard = None

    if not TYPE_CHECKING:
        __exit__ = _ExitPerBlock(__exit__)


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
        limit, caller = _limit_of(blocking, timeout), _task()
        held = self._begin(AsyncHeldLock, caller, limit)
        try:
            self._contend(held, caller, limit)
            await held._wait_for_grant()
        except BaseException as error:
            self._leave(held)
            if limit is None or not isinstance(error, LockTimeoutError):
                raise
            return False
        return held

    def release(self) -> Coroutine[Any, Any, None]:
        """Like `Lock.release`, but must be awaited."""
        # This is not `async def`, because `asyncio.shield` would then look up the owner in a new
        # task, which holds no lock.
        return self._to_release(_task()).release()

    async def __aenter__(self) -> AsyncHeldLock:
        held = await self.acquire()
        try:
            return self._start_block(held, _task(), sys._getframe().f_back)
        except BaseException:  # a signal; no `__aexit__` follows
            self._leave(held)
            raise

    async def __aexit__(
        self,
        _: object,
        body_error: BaseException | None,
        __: object,
        *,
        block: _Block | None = None,
    ) -> None:
        with _noting_failed_release(body_error):
            await self._end_block(block, _task()).release()
        if block:
            block.guard = None

    if not TYPE_CHECKING:
        __aexit__ = _ExitPerBlock(__aexit__)


def _thread() -> _Owner:
    return _owner_in(threading.current_thread(), inspect.CO_GENERATOR)


def _task() -> _Owner:
    return _owner_in(asyncio.current_task(), inspect.CO_ASYNC_GENERATOR)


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
