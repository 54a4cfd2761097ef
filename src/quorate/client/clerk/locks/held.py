"""`HeldLock` and `AsyncHeldLock`: the application's view of a lock that `acquire` returned.

The *keeper* (see `keepers`) renews the lease, and reports events from another thread or from the
event loop. The keeper may not have run recently, so these classes check the clock to decide whether
the lock is still held. A forked process does not hold its parent's locks.

The classes use no mutex, because a signal handler may interrupt a thread at any point and then wait
for the keeper. Instead, each change is a single container operation.
"""

import asyncio
import contextlib
import inspect
import math
import os
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

from quorate.client.clerk.locks.keepers import AsyncKeeper, KeeperThread, lease_time_us
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.coordination.contender import Contender, LockTerms
from quorate.client.core.coordination.keeper import (
    CLOSED,
    NOT_RENEWED,
    Acquired,
    LeaseLost,
    LockEvent,
    NotAcquired,
    Released,
)
from quorate.client.core.coordination.scripts import requirement
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.errors import ClerkError, LockLostError
from quorate.client.drivers.asynchronous import running_loop_or_none
from quorate.client.drivers.notices import log
from quorate.runtime.clock import monotonic_us

_Forget = Callable[[Any], None]


class BaseHeldLock:
    """The base of `HeldLock` and `AsyncHeldLock`.

    Args:
        terms: the parameters of the requested lock.
        forget: called with this object on release, so that the `Lock` object can be acquired again.
    """

    def __init__(self, terms: LockTerms, forget: _Forget) -> None:
        self._contender = Contender(terms)
        self._forget = forget
        self._process = os.getpid()
        self._callbacks: deque[Callable[[], object]] = deque()
        self._is_decided = False  # `acquire` has succeeded or failed
        self._releases: list[object] = []  # the application's releases; only the first counts
        self._is_ended = False  # the keeper has sent its last event
        # Why holding ended: the reason for a loss, or None for a release. Only the first counts.
        self._stops: list[tuple[str | None]] = []
        self._error: ClerkError | None = None  # the error from `acquire` or `release`

    @property
    def token(self) -> int:
        """The fencing token. Each later holder gets a greater one."""
        return self._contender.token

    @property
    def remaining(self) -> float:
        """The seconds for which the lock is guaranteed without a renewal; 0.0 if not held."""
        if self._has_stopped_holding or self._is_inherited:
            return 0.0
        now = lease_time_us()
        if self._contender.is_held(now):
            return (self._contender.expires_at - now) / 1_000_000
        # The keeper may not have noticed the expiry yet, for example after a process pause. Record
        # the loss now, so that the lock is never reported as held again.
        self._note_loss(self._contender.loss or NOT_RENEWED)
        return 0.0

    @property
    def is_held(self) -> bool:
        """Whether the lock is certainly still held.

        This checks the clock, so the answer is correct even after the process was paused.
        """
        return self.remaining > 0

    def check(self) -> None:
        """Raises `LockLostError` unless `is_held`."""
        if not self.is_held:
            other = "it was released" if self._is_released else "this is a forked process"
            raise self._contender.lost_error(self._loss or other)

    def on_lost(self, callback: Callable[[], object]) -> None:
        """Calls `callback()` when the lock is lost, or soon if it is already lost.

        A `Clerk` runs the callback in a new thread, and an `AsyncClerk` runs it in the event loop.
        The callback is not called after a release.
        """
        if not _is_plain_function(callback):
            raise TypeError("callback must be a plain function; a task can await `wait_lost`")
        self._callbacks.append(callback)
        if self._loss is not None:
            self._call_all_back()

    def __repr__(self) -> str:
        state = "held" if self.is_held else "not held"
        return f"<{type(self).__name__}: {self._contender.terms}, token {self.token}, {state}>"

    # ------------------------------------------------------------------ for the subclasses

    @property
    def _is_inherited(self) -> bool:
        return os.getpid() != self._process

    @property
    def _is_granted(self) -> bool:
        return self._is_decided and self._error is None

    @property
    def _is_lost(self) -> bool:
        return not self.is_held and (self._loss is not None or not self._is_released)

    @property
    def _has_stopped_holding(self) -> bool:
        return bool(self._stops)

    @property
    def _is_released(self) -> bool:
        return (None,) in self._stops

    @property
    def _loss(self) -> str | None:
        return self._stops[0][0] if self._stops else None

    def _wake_waiters(self) -> None:
        """Wakes the calls that wait on this object, so that they recheck its state."""
        raise NotImplementedError

    def _call_back(self, callback: Callable[[], object]) -> None:
        """Runs an application callback in a way that cannot block the keeper."""
        raise NotImplementedError

    def _handle(self, event: LockEvent) -> None:
        match event:
            case Acquired():
                self._is_decided = True
            case NotAcquired(_, error):
                self._error = error
                self._is_decided = self._is_ended = True
            case LeaseLost(contender):
                assert contender.loss is not None
                self._note_loss(contender.loss)
                self._is_ended = True
            case Released(_, outcome):
                self._error = outcome
                self._is_ended = True
        self._wake_waiters()

    def _note_loss(self, reason: str) -> None:
        self._stops.append(stop := (reason,))
        if self._stops[0] is not stop:
            return
        self._wake_waiters()
        self._call_all_back()
        if reason != CLOSED:
            log.warning("%s", self._contender.lost_error(reason))

    def _call_all_back(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._call_back(self._callbacks.popleft())

    def _begin_release(self) -> bool:
        """Marks the lock as released; returns whether it was held until now."""
        terms = self._contender.terms
        if self._is_inherited:
            raise RuntimeError(f"{terms} belongs to the process that acquired it")
        was_held = self.is_held
        self._releases.append(release := object())
        self._stops.append((None,))
        if self._releases[0] is not release:
            raise RuntimeError(f"{terms} was released already; a `with` block releases it too")
        self._forget(self)
        self._wake_waiters()
        return was_held

    def _finish_release(self) -> None:
        if self._loss is not None:
            raise self._contender.lost_error(self._loss)
        if isinstance(self._error, LockLostError):
            raise self._error
        if self._error is not None:  # only a warning, because the work was done under the lock
            terms = self._contender.terms
            log.warning("%s may stay held until its lease expires: %s", terms, self._error)


class HeldLock(BaseHeldLock):
    """An acquired lock. Its lease is renewed in the background until the lock is released.

    The object is thread-safe.
    """

    def __init__(self, terms: LockTerms, keeper: KeeperThread, forget: _Forget) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._gates: set[threading.Lock] = set()  # one for each waiting call

    def release(self) -> None:
        """Passes the lock to the next waiter. Waits up to 5 s for the cluster to confirm.

        Raises:
            LockLostError: the lock was already lost, so your work may have overlapped with that of
                another holder.
            RuntimeError: the lock was already released.
        """
        try:
            was_held = self._begin_release()
        finally:  # even after Ctrl-C, or the lease would be renewed forever
            self._keeper.release(self._contender)
        if was_held and not self._keeper.is_current_thread:
            self._wait_until(lambda: self._is_ended)
        self._finish_release()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` until the lock is lost or released; returns whether it is lost."""
        deadline = deadline_after(timeout, monotonic_us())
        while remaining := self.remaining:
            left = math.inf if deadline is None else seconds_until(deadline, monotonic_us())
            if not left:
                break
            self._wait_until(lambda: self._has_stopped_holding, min(left, remaining))
        return self._is_lost

    def _wait_for_grant(self) -> None:
        self._wait_until(lambda: self._is_decided)
        if self._error is not None:
            raise self._error

    def _wait_until(self, condition: Callable[[], bool], timeout: float | None = None) -> None:
        deadline, gate = deadline_after(timeout, monotonic_us()), threading.Lock()
        try:
            self._gates.add(gate)
            while not condition() and (left := seconds_until(deadline, monotonic_us())) != 0:
                gate.acquire(timeout=left or -1)
        finally:
            self._gates.discard(gate)

    def _wake_waiters(self) -> None:
        for gate in self._gates.copy():
            with contextlib.suppress(RuntimeError):  # the gate is already open
                gate.release()

    def _call_back(self, callback: Callable[[], object]) -> None:
        try:
            threading.Thread(target=callback, name="quorate lost lock", daemon=True).start()
        except RuntimeError as error:  # too many threads, or the interpreter is exiting
            log.error("the callback for %s was not called: %s", self._contender.terms, error)


class AsyncHeldLock(BaseHeldLock):
    """A `HeldLock` for asyncio. Its lease is renewed only while the event loop runs."""

    def __init__(self, terms: LockTerms, keeper: AsyncKeeper, forget: _Forget) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()

    async def release(self) -> None:
        """Passes the lock to the next waiter. Raises the same errors as `HeldLock.release`.

        If the call is cancelled, the release continues in the background.
        """
        self._keeper.enter_loop()  # first, so that nothing has changed if this raises
        try:
            was_held = self._begin_release()
        finally:  # as in `HeldLock`
            self._keeper.release(self._contender)
        if was_held:
            await self._wait_until(lambda: self._is_ended)
        self._finish_release()

    async def wait_lost(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109 - as in `HeldLock`
        """Waits up to `timeout` until the lock is lost or released; returns whether it is lost."""
        now = monotonic_us()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds_until(deadline_after(timeout, now), now)):
                await self._wait_until(lambda: not self.is_held)
        return self._is_lost

    async def _wait_for_grant(self) -> None:
        await self._wait_until(lambda: self._is_decided)
        if self._error is not None:
            raise self._error

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            if (loop := self._keeper.enter_loop()) is not self._loop:
                self._loop, self._changed = loop, asyncio.Event()
            self._changed.clear()
            await self._changed.wait()

    def _wake_waiters(self) -> None:
        if running_loop_or_none() is self._loop:
            self._changed.set()
        else:  # another thread has read `is_held`
            self._call_back(self._changed.set)

    def _call_back(self, callback: Callable[[], object]) -> None:
        if (loop := self._keeper.loop) is not None and not loop.is_closed():
            loop.call_soon_threadsafe(callback)


def requirement_of(held: BaseHeldLock) -> Operation[ClerkError | None]:
    """Returns the read with which a transaction verifies that a lock is still held.

    Raises `LockLostError` if the lock is already known to be lost.
    """
    if not isinstance(held, BaseHeldLock):
        kind = type(held).__name__
        raise TypeError(f"require takes what `with` or `acquire` returns for a lock, not {kind}")
    held.check()
    return requirement(held._contender)  # noqa: SLF001 - not a part of the class's public methods


def _is_plain_function(callback: object) -> bool:
    return callable(callback) and not inspect.iscoroutinefunction(callback)
