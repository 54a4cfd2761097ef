"""What `acquire` returns: the program's view of one contender.

The keeper reports its events from another thread or from the event loop. Whether the lock is held
is decided here by the clock, because the keeper may not have run. A forked process holds nothing.

There is no mutex, because a signal handler may wait for the keeper wherever its thread has stopped.
Each change is one operation of a container.
"""

import asyncio
import contextlib
import inspect
import math
import os
import threading
from collections import deque
from collections.abc import Callable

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


class BaseHeldLock:
    """The base of `HeldLock` and `AsyncHeldLock`.

    Args:
        terms: what is asked for.
        forget: is called at the release, so that the lock's object may be acquired again.
    """

    def __init__(self, terms: LockTerms, forget: Callable[[], None]) -> None:
        self._contender = Contender(terms)
        self._forget = forget
        self._process = os.getpid()
        self._callbacks: deque[Callable[[], object]] = deque()
        self._is_decided = False  # `acquire` has its outcome
        self._releases: list[object] = []  # by the program; the first counts
        self._is_ended = False  # the keeper has sent its last event
        self._stops: list[tuple[str | None]] = []  # a loss, or None for a release; the first counts
        self._error: ClerkError | None = None  # of `acquire` or `release`

    @property
    def token(self) -> int:
        """The fencing token. Each later holder gets a greater one."""
        return self._contender.token

    @property
    def remaining(self) -> float:
        """For how many seconds the lock is surely held without another renewal; else 0.0."""
        if self._has_stopped_holding or self._is_inherited:
            return 0.0
        now = lease_time_us()
        if self._contender.is_held(now):
            return (self._contender.expires_at - now) / 1_000_000
        # The keeper may not have run yet, as after a pause. The answer must not change back.
        self._note_loss(self._contender.loss or NOT_RENEWED)
        return 0.0

    @property
    def is_held(self) -> bool:
        """Whether the lock is surely held. It asks the clock, so it is right after a pause too."""
        return self.remaining > 0

    def check(self) -> None:
        """Raises `LockLostError` unless `is_held`."""
        if not self.is_held:
            other = "it was released" if self._is_released else "this is a forked process"
            raise self._contender.lost_error(self._loss or other)

    def on_lost(self, callback: Callable[[], object]) -> None:
        """Calls `callback()` when the lock is lost, or soon if it is lost already.

        A `Clerk` calls it in a new thread, an `AsyncClerk` in its event loop. After a release it
        is not called.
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
        """Makes the calls that wait on this object look at its state again."""
        raise NotImplementedError

    def _call_back(self, callback: Callable[[], object]) -> None:
        """Calls a function of the program where it cannot hold up the keeper's turn."""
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
        self._forget()
        self._wake_waiters()
        return was_held

    def _finish_release(self) -> None:
        if self._loss is not None:
            raise self._contender.lost_error(self._loss)
        if isinstance(self._error, LockLostError):
            raise self._error
        if self._error is not None:  # the work was done under the lock, so this is no failure of it
            terms = self._contender.terms
            log.warning("%s may stay taken until its lease ends: %s", terms, self._error)


class HeldLock(BaseHeldLock):
    """A lock that was acquired. Its lease is renewed in the background until the release.

    Any thread may use it.
    """

    def __init__(self, terms: LockTerms, keeper: KeeperThread, forget: Callable[[], None]) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._gates: set[threading.Lock] = set()  # one for each waiting call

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
            with contextlib.suppress(RuntimeError):  # it is open already
                gate.release()

    def _call_back(self, callback: Callable[[], object]) -> None:
        try:
            threading.Thread(target=callback, name="quorate lost lock", daemon=True).start()
        except RuntimeError as error:  # too many threads, or the interpreter is exiting
            log.error("the callback for %s was not called: %s", self._contender.terms, error)


class AsyncHeldLock(BaseHeldLock):
    """A `HeldLock` for asyncio. Its lease is renewed only while the event loop runs."""

    def __init__(self, terms: LockTerms, keeper: AsyncKeeper, forget: Callable[[], None]) -> None:
        super().__init__(terms, forget)
        self._keeper = keeper
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()

    async def release(self) -> None:
        """Gives the lock to the next contender; raises like `HeldLock.release`.

        If it is cancelled, the release goes on in the background.
        """
        self._keeper.enter_loop()  # first, so that its error changes nothing
        was_held = self._begin_release()
        self._keeper.release(self._contender)
        if was_held:
            await self._wait_until(lambda: self._is_ended)
        self._finish_release()

    async def wait_lost(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109 - as in `HeldLock`
        """Waits for the loss, the release or the timeout; returns whether the lock is lost."""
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
        else:  # another thread has asked `is_held`
            self._call_back(self._changed.set)

    def _call_back(self, callback: Callable[[], object]) -> None:
        if (loop := self._keeper.loop) is not None and not loop.is_closed():
            loop.call_soon_threadsafe(callback)


def requirement_of(held: BaseHeldLock) -> Operation[ClerkError | None]:
    """Returns the read with which a transaction checks a lock; raises if it is lost already."""
    if not isinstance(held, BaseHeldLock):
        kind = type(held).__name__
        raise TypeError(f"require takes what `with` or `acquire` returns for a lock, not {kind}")
    held.check()
    return requirement(held._contender)  # noqa: SLF001 - not a part of the class's public methods


def _is_plain_function(callback: object) -> bool:
    return callable(callback) and not inspect.iscoroutinefunction(callback)
