"""`Mirror` and `AsyncMirror`: local, read-only copies of the string keys under a prefix.

A background thread or task keeps a mirror up to date by following a change feed. The thread does
not survive a fork, and the task ends with its event loop. The next use then *resumes* the mirror: a
new thread or task reloads all values.
"""

import asyncio
import contextlib
import math
import os
import threading
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Self

from quorate.client.clerk.feeds.readers import AsyncRunner, BlockingRunner, countdown
from quorate.client.core.clerk.arguments import encode, encode_float
from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import (
    AccessError,
    ClerkError,
    CommandError,
    NoSuchFeedError,
    NotExecutedError,
    StaleMirrorError,
)
from quorate.client.core.feeds import commands
from quorate.client.core.feeds.changes import Position, as_position
from quorate.client.core.feeds.commands import FeedRange
from quorate.client.core.feeds.listing import Listing
from quorate.client.core.feeds.mirror import MirrorState, MirrorUpdate
from quorate.client.core.feeds.reader import MAX_WAIT_S
from quorate.client.drivers.asynchronous import running_loop_or_none
from quorate.client.drivers.blocking import start_daemon
from quorate.client.drivers.notices import log
from quorate.client.drivers.subscribers import STOP_TIMEOUT_S
from quorate.runtime.clock import monotonic_us

DEFAULT_MAX_AGE_S = 30.0
MIN_MAX_AGE_S = 2 * MAX_WAIT_S + 1
"""The smallest allowed `max_age`. An idle mirror can be two waits old: the end of each wait
confirms only that the mirror was up to date when that wait started.
"""
RETRY_PAUSE_S = 1.0
RESUME_PATIENCE_S = 5.0
"""How long a resumed mirror waits for the reload. After that, it uses its old values unless they
are older than `max_age`.
"""


def load_mirror(prefix: bytes, max_age: float) -> Plan[MirrorState]:
    """Validates a mirror's arguments, and loads its initial values."""
    encode_float("max_age", max_age)
    if max_age < MIN_MAX_AGE_S:
        raise ValueError(f"max_age must be at least {MIN_MAX_AGE_S:g} seconds; got {max_age}")
    state = MirrorState(prefix)
    for _ in range(2):  # the listing may take longer than `max_age`; the read after it is short
        state.apply((yield from state.fetch(monotonic_us(), 0)))
    return state


class _BaseMirror[Runner: (BlockingRunner, AsyncRunner)](Mapping[bytes, bytes]):
    def __init__(self, runner: Runner, state: MirrorState, max_age: float) -> None:
        self._runner: Runner = runner
        self._state = state
        self._max_age = max_age
        self._updated = threading.Condition()
        self._failure: ClerkError | None = None
        self._applying: MirrorUpdate | None = None
        self._is_resuming = False
        self._process = os.getpid()

    @property
    def position(self) -> Position:
        """The mirror's current position in its feed."""
        self._resume()
        with self._updated:
            return self._state.position

    @property
    def age(self) -> float:
        """The maximum staleness of the mirror, in seconds.

        The mirror contains every write that completed more than this many seconds ago.
        """
        self._resume()
        return (monotonic_us() - self._state.confirmed_at) / 1e6

    def snapshot(self) -> Listing:
        """Returns a copy of all values, as they were at one position, and that position."""
        self._check_current()
        with self._updated:
            return Listing(dict(self._state.values), self._state.position)

    def __getitem__(self, key: bytes | str) -> bytes:
        self._check_current()
        encoded = encode("key", key)
        with self._updated:
            if encoded in self._state.values.other_keys:
                raise CommandError(f"WRONGTYPE {encoded!r} exists, but does not hold a string")
            return self._state.values[encoded]

    def __len__(self) -> int:
        self._check_current()
        with self._updated:
            return len(self._state.values)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.snapshot().values)

    def items(self) -> ItemsView[bytes, bytes]:
        """Returns the items of a snapshot."""
        return self.snapshot().values.items()

    def values(self) -> ValuesView[bytes]:
        """Returns the values of a snapshot."""
        return self.snapshot().values.values()

    def __repr__(self) -> str:
        return (
            f"<{type(self).__name__} of {len(self._state.values)} keys at {self._state.position}>"
        )

    def _resume(self) -> None:
        """Starts a new thread or task if the last one is gone."""
        raise NotImplementedError

    def _drop_follower(self) -> None:
        """Cleans up after a background thread or task that may have stopped at any point."""
        self._updated = threading.Condition()
        if self._applying is not None:
            self._state.apply(self._applying)
        self._state.forget_reader()
        self._is_resuming = not self._runner.is_closed
        if self._is_resuming:
            self._runner = self._runner.with_timeout(None)

    def _check_current(self) -> None:
        self._resume()
        failure = self._failure
        if self._runner.is_closed:
            raise StaleMirrorError("the mirror or its Clerk is closed")
        if isinstance(failure, NoSuchFeedError | AccessError):
            raise StaleMirrorError(f"the mirror cannot read its feed: {failure}")
        if self.age > self._max_age:
            cause = failure or "no node serves, or the mirror cannot keep up"
            raise StaleMirrorError(f"the mirror may be {self.age:.0f} s old: {cause}")

    def _update(self) -> Plan[bool]:
        """Waits for changes and applies them; returns False after a failure."""
        try:
            update = yield from self._state.fetch(monotonic_us(), math.inf)
        except ClerkError as error:
            if self._failure is None and not self._runner.is_closed:
                log.warning("a mirror cannot read its feed, and keeps trying: %s", error)
            self._failure, self._is_resuming = error, False
            return False
        with self._updated:
            self._applying = update
            self._state.apply(update)
            self._applying, self._failure, self._is_resuming = None, None, False
        return True

    def _reached(self, position: Position | str | None) -> Plan[Callable[[], bool]]:
        """Returns the condition for which `catch_up` waits."""
        state, began_at = self._state, monotonic_us()
        self._check_current()
        target = as_position("position", position)
        if target is None:
            # If the failure persists, the wait that follows reports it.
            with contextlib.suppress(NotExecutedError):
                present: FeedRange = yield commands.read_range(state.stream)
                target = present.last
        # Comparing times also handles a position from another feed or epoch.
        return lambda: (
            state.confirmed_at > began_at or (target is not None and state.has_reached(target))
        )

    def _changed(self, since: Position | str | None) -> Callable[[], bool]:
        """Returns the condition for which `wait_for_change` waits."""
        position = as_position("since", since) or self.position
        return lambda: self._state.has_changed(position)

    def _pauses(
        self, condition: Callable[[], bool], seconds: Callable[[], float]
    ) -> Iterator[float]:
        """Yields how long to wait for an update, until the condition holds or the time is up."""
        self._check_current()
        while not condition() and (left := seconds()):
            yield max(0, min(left, self._max_age - self.age, threading.TIMEOUT_MAX))
            self._check_current()


class Mirror(_BaseMirror[BlockingRunner]):
    """A read-only mapping of the string keys under a prefix, kept up to date by a thread.

    A transaction's changes appear together. Two lookups may see different feed positions; use
    `snapshot`, `items` or `values` for a consistent view. The mirror is thread-safe. Looking up a
    key of another type raises `CommandError`, as `Clerk.get` does.

    Reading or waiting raises `StaleMirrorError` if the mirror is older than its `max_age`, if its
    feed is missing or access to the feed is denied, or if the mirror is closed.
    """

    def __init__(self, runner: BlockingRunner, state: MirrorState, max_age: float) -> None:
        super().__init__(runner, state, max_age)
        self._resume_locks: dict[int, threading.RLock] = {}  # by process
        self._start()

    def catch_up(self, position: Position | str | None = None, *, wait: float = math.inf) -> bool:
        """Waits until the mirror has reached a position; returns False after `wait` seconds.

        Without a position, it waits for all writes that were completed before this call.
        """
        seconds_left = countdown(wait)
        runner = self._runner.with_timeout(min(wait, self._max_age))
        return self._wait_until(runner.run(self._reached(position)), seconds_left)

    def wait_for_change(
        self, since: Position | str | None = None, *, wait: float = math.inf
    ) -> bool:
        """Waits until a key changes after `since`, by default the mirror's current position.

        Returns False after `wait` seconds without a change.
        """
        return self._wait_until(self._changed(since), countdown(wait))

    def close(self) -> None:
        """Stops the updates. Closing the Clerk does that too."""
        self._runner.close()
        if self._process == os.getpid():
            self._notify()
            self._thread.join(STOP_TIMEOUT_S)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self) -> None:
        self._thread = start_daemon("quorate mirror", self._follow)

    def _resume(self) -> None:
        if (process := os.getpid()) != self._process:
            with self._resume_locks.setdefault(process, threading.RLock()):
                if process != self._process:
                    self._drop_follower()
                    self._process = process
                    self._start()
        if self._is_resuming:
            with self._updated:
                self._updated.wait_for(lambda: not self._is_resuming, RESUME_PATIENCE_S)
                self._is_resuming = False

    def _wait_until(self, condition: Callable[[], bool], seconds: Callable[[], float]) -> bool:
        self._resume()
        with self._updated:
            for pause in self._pauses(condition, seconds):
                self._updated.wait(pause)
            return condition()

    def _notify(self) -> None:
        with self._updated:
            self._updated.notify_all()

    def _follow(self) -> None:
        process = self._process
        while not self._runner.is_closed and process == os.getpid():
            is_updated = self._runner.run(self._update())
            self._notify()
            if not is_updated:
                with self._updated:
                    self._updated.wait_for(lambda: self._runner.is_closed, RETRY_PAUSE_S)
        self._notify()


class AsyncMirror(_BaseMirror[AsyncRunner]):
    """A `Mirror` that an asyncio task keeps up to date. Reads are not awaited."""

    def __init__(self, runner: AsyncRunner, state: MirrorState, max_age: float) -> None:
        super().__init__(runner, state, max_age)
        self._start()

    async def catch_up(
        self, position: Position | str | None = None, *, wait: float = math.inf
    ) -> bool:
        """Waits until the mirror has reached a position; returns False after `wait` seconds.

        Without a position, it waits for all writes that were completed before this call.
        """
        seconds_left = countdown(wait)
        await self._wait_until_resumed(wait)
        runner = self._runner.with_timeout(min(wait, self._max_age))
        return await self._wait_until(await runner.run(self._reached(position)), seconds_left)

    async def wait_for_change(
        self, since: Position | str | None = None, *, wait: float = math.inf
    ) -> bool:
        """Waits until a key changes after `since`, by default the mirror's current position.

        Returns False after `wait` seconds without a change.
        """
        has_changed, seconds_left = self._changed(since), countdown(wait)
        await self._wait_until_resumed(wait)
        return await self._wait_until(has_changed, seconds_left)

    async def close(self) -> None:
        """Stops the updates. Closing the Clerk does that too."""
        self._runner.close()
        if not self._has_lost_task:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def _has_lost_task(self) -> bool:
        return self._process != os.getpid() or self._task.get_loop().is_closed()

    def _start(self) -> None:
        self._wake = asyncio.Event()
        self._task = asyncio.create_task(self._follow(), name="quorate mirror")
        self._task.add_done_callback(lambda _: self._wake.set())

    def _resume(self) -> None:
        if self._has_lost_task and not self._runner.is_closed and running_loop_or_none():
            self._drop_follower()
            self._process = os.getpid()
            self._start()

    async def _wait_until_resumed(self, wait: float) -> None:
        self._resume()
        if self._is_resuming:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(wait, RESUME_PATIENCE_S)):
                    await self._wake.wait()

    async def _wait_until(
        self, condition: Callable[[], bool], seconds: Callable[[], float]
    ) -> bool:
        for pause in self._pauses(condition, seconds):
            self._wake.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._wake.wait()
        return condition()

    async def _follow(self) -> None:
        while not self._runner.is_closed:
            is_updated = await self._runner.run(self._update())
            self._wake.set()
            if not is_updated and not self._runner.is_closed:
                await asyncio.sleep(RETRY_PAUSE_S)
