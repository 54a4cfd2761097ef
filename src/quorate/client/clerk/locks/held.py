"""What the blocking and the asynchronous locks share: everything that does not wait."""

import contextlib
import inspect
import os
import threading
from collections.abc import Callable, Hashable, Iterator
from typing import Generic, TypeVar

from quorate.client.clerk.locks.clock import lease_time_us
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
from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.errors import ClerkError, LockLostError
from quorate.client.drivers.notices import log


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
        self._mutex = threading.RLock()  # a signal handler may ask whether the lock is held
        self._callbacks: list[Callable[[], object]] = []
        self._is_decided = False  # `acquire` has its outcome
        self._is_released = False  # by the program
        self._is_ended = False  # the keeper has sent its last event
        self._loss: str | None = None
        self._error: ClerkError | None = None  # of `acquire` or `release`

    @property
    def token(self) -> int:
        """The fencing token. Each later holder gets a greater one."""
        return self._contender.token

    @property
    def remaining(self) -> float:
        """For how many seconds the lock is surely held without another renewal; else 0.0."""
        if self._has_stopped_holding or os.getpid() != self._process:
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
        with self._mutex:
            if self._loss is None:
                self._callbacks.append(callback)
                return
        self._call_back(callback)

    def __repr__(self) -> str:
        state = "held" if self.is_held else "not held"
        return f"<{type(self).__name__}: {self._contender.terms}, token {self.token}, {state}>"

    # ------------------------------------------------------------------ for the subclasses

    @property
    def _has_stopped_holding(self) -> bool:
        return self._is_released or self._loss is not None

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
        with self._mutex:
            if self._has_stopped_holding:
                return
            self._loss = reason
            callbacks, self._callbacks = self._callbacks, []
        self._wake_waiters()
        for callback in callbacks:
            self._call_back(callback)
        if reason != CLOSED:
            log.warning("%s", self._contender.lost_error(reason))

    def _begin_release(self) -> bool:
        """Marks the lock as released; returns whether it was held until now."""
        terms = self._contender.terms
        if os.getpid() != self._process:
            raise RuntimeError(f"{terms} belongs to the process that acquired it")
        was_held = self.is_held
        with self._mutex:
            if self._is_released:
                raise RuntimeError(f"{terms} was released already; a `with` block releases it too")
            self._is_released = True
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


def _is_plain_function(callback: object) -> bool:
    return callable(callback) and not inspect.iscoroutinefunction(callback)


def requirement_of(held: BaseHeldLock) -> Operation[ClerkError | None]:
    """Returns the read with which a transaction checks a lock; raises if it is lost already."""
    if not isinstance(held, BaseHeldLock):
        kind = type(held).__name__
        raise TypeError(f"require takes what `with` or `acquire` returns for a lock, not {kind}")
    held.check()
    return requirement(held._contender)  # noqa: SLF001 - not a part of the class's public methods


Held = TypeVar("Held", bound=BaseHeldLock)


class BaseLock(Generic[Held]):
    """The base of `Lock` and `AsyncLock`. An owner is a thread or a task."""

    def __init__(self, terms: LockTerms, timeout: float | None) -> None:
        self._terms = terms
        self._timeout_us = deadline_after(timeout, 0)
        self._owners: set[Hashable] = set()  # those that hold it through this object
        self._entered: dict[Hashable, Held] = {}  # the `with` blocks in progress

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._terms}>"

    def _check_not_held(self, owner: Hashable) -> None:
        if owner in self._owners:
            raise RuntimeError(
                f"{self._terms} was acquired through this object and is not released yet; it is "
                "not reentrant"
            )

    def _take_entered(self, owner: Hashable) -> Held:
        """A block may end in another thread or task than it began in, as a fixture's does."""
        if owner not in self._entered and len(self._entered) == 1:
            return self._entered.popitem()[1]
        if owner not in self._entered:
            raise RuntimeError(f"this thread or task has not entered {self._terms}")
        return self._entered.pop(owner)


@contextlib.contextmanager
def noting_failed_release(body_error: BaseException | None) -> Iterator[None]:
    """Raises a failure of leaving a block, unless its body has raised: that error gets a note."""
    try:
        yield
    except (LockLostError, RuntimeError) as error:
        if body_error is None:
            raise
        if not isinstance(body_error, LockLostError):
            body_error.add_note(f"and at the end of the block: {error}")
