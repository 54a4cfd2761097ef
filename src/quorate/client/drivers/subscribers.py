"""Runs a `SubscriberCore` in a background thread or in the event loop.

A subscription can then fail over to another node even while the application is not reading it.
"""

import asyncio
import contextlib
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.client.core.engine.heartbeats import HEARTBEAT_US, MAX_REST_S
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriber import SubscriberCore, SubscriberRequest
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.blocking import MAX_SLEEP_US, BlockingDriver, start_daemon
from quorate.client.drivers.dialer import Dialer
from quorate.client.drivers.doorbell import Doorbell

STOP_TIMEOUT_S = 1.0
"""How long closing waits for a thread."""
_CLOSED = "the subscription is closed"


class _Submission(NamedTuple):
    """The events that synchronize a waiting `submit` with other threads.

    They avoid a shared lock, because a finalizer may call `submit`.
    """

    took_turn: threading.Event
    returned: threading.Event


class SubscriberThread:
    """Runs a `SubscriberCore` in a background thread. The methods are thread-safe.

    The subscriber counts as closed in a forked process and during interpreter shutdown. Its thread
    is gone in both cases, and may have left a lock held.

    Args:
        bell: rung whenever `take` would not block.
        reader: called in the background thread after each turn, at least once a second. It takes
            the items from the core, instead of `take`.
    """

    def __init__(
        self,
        core: SubscriberCore,
        dialer: Dialer,
        cluster: KnownCluster,
        bell: Doorbell | None = None,
        reader: Callable[[SubscriberCore], None] | None = None,
    ) -> None:
        self._driver = BlockingDriver(lambda: core, dialer, cluster)
        self._core = self._driver.core
        self._driver.on_turn = self._notify
        self._driver.awaits_pushes = True
        if reader is None:
            core.heartbeat.wake = partial(self._driver.post_to_reader, SubscriberCore.wake)
        self._bell = bell
        self._reader = reader
        self._changed = threading.Condition(self._driver.lock)
        self._awaited: dict[SubscriberRequest, _Submission] = {}
        self._process = os.getpid()
        self._is_closed = False
        self._thread = start_daemon("quorate subscriber", self._run)

    @property
    def is_closed(self) -> bool:
        return self._is_closed or self._process != os.getpid() or sys.is_finalizing()

    @property
    def is_inherited(self) -> bool:
        """Whether the subscriber counts as closed only because of a fork."""
        return self._process != os.getpid() and not self._is_closed

    def submit(self, words: Words, patience_s: float | None = None) -> SubscriberRequest:
        """Sends a command. For a subscribe command, blocks until it is confirmed or has failed.

        Args:
            patience_s: also return if the background thread runs no turn for this long. A finalizer
                in that thread may be waiting for a lock that the caller holds.
        """
        request = SubscriberRequest.of(words)
        self._driver.post_to_reader(lambda core, now: core.submit(request, now))
        if request.is_subscribe:
            took_turn, returned = threading.Event(), threading.Event()
            self._awaited[request] = _Submission(took_turn, returned)
            try:
                while not (request.is_done or self._is_closed) and took_turn.wait(patience_s):
                    took_turn.clear()
            finally:
                del self._awaited[request]
                returned.set()
            if self._is_closed and not request.is_done:
                raise NotExecutedError(_CLOSED)
        return request

    def wait(self, timeout_s: float | None) -> bool:
        """Waits up to the timeout for an item to `take`; returns whether there is one."""
        return not self.is_closed and bool(self._when_unread(lambda: True, timeout_s))

    def _when_unread(self, action: Callable[[], Any], timeout_s: float | None) -> Any:
        """Runs an action under the lock once there is an item; returns None if none arrives."""
        try:
            with self._driver.lock:
                self._changed.wait_for(lambda: self._core.has_unread or self._is_closed, timeout_s)
                return action() if self._core.has_unread and not self._is_closed else None
        except BaseException:  # such as Ctrl-C, which could also interrupt a context manager
            self._driver.release_lock()
            raise

    def take(self, timeout_s: float | None) -> Any:
        """Returns the next item from `SubscriberCore.take`; None on timeout or once closed."""
        if self.is_closed:
            return None
        item = self._when_unread(self._core.take, timeout_s)
        # redis-py registers a channel's handler only after `submit` has returned.
        for request, submission in self._awaited.copy().items():
            if request.is_done:
                submission.returned.wait()
        return item

    def close(self) -> None:
        was_closed, self._is_closed = self.is_closed, True
        if was_closed:
            return
        self._driver.post_to_reader(SubscriberCore.close)
        if threading.current_thread() is not self._thread:  # a finalizer runs in any thread
            self._thread.join(STOP_TIMEOUT_S)

    def _run(self) -> None:
        try:
            self._driver.wait_until(self._read)
        finally:
            if self._process == os.getpid():
                self._is_closed = True
                self._driver.post(SubscriberCore.close)

    def _read(self) -> bool:
        """Returns whether the thread should stop."""
        if self._reader is not None:
            self._reader(self._core)
        return self._is_closed

    def _notify(self) -> None:
        is_resting = self._core.heartbeat.is_resting
        self._driver.max_sleep_us = MAX_REST_S * HEARTBEAT_US if is_resting else MAX_SLEEP_US
        if self._core.has_unread or self._is_closed:
            if self._bell is not None:
                self._bell.ring()
            self._changed.notify_all()
        for submission in tuple(self._awaited.values()):
            submission.took_turn.set()


class AsyncSubscriber:
    """Runs a `SubscriberCore` in an event loop; its methods are those of `SubscriberThread`."""

    def __init__(self, core: SubscriberCore, dialer: Dialer, cluster: KnownCluster) -> None:
        self._core = core
        self._driver = AsyncDriver(lambda: core, dialer, cluster)
        self._driver.awaits_pushes = True
        core.heartbeat.wake = self._driver.wake_from_any_thread
        self.on_close: Callable[[AsyncSubscriber], object] = lambda _: None
        self._awaited: set[SubscriberRequest] = set()
        self._process = os.getpid()
        self._is_closed = False

    @property
    def is_closed(self) -> bool:
        return self._is_closed or self._process != os.getpid()

    @property
    def is_inherited(self) -> bool:
        """Whether the subscriber counts as closed only because of a fork."""
        return self._process != os.getpid() and not self._is_closed

    @property
    def has_unread(self) -> bool:
        return self._core.has_unread

    async def submit(self, words: Words) -> SubscriberRequest:
        request = SubscriberRequest.of(words)
        self._driver.post(lambda core, now: core.submit(request, now))
        if request.is_subscribe:
            self._awaited.add(request)
            try:
                await self._driver.wait_until(lambda: request.is_done or self._is_closed)
            finally:
                self._awaited.remove(request)
            if not request.is_done:
                raise NotExecutedError(_CLOSED)
        return request

    async def take(self, timeout_s: float | None) -> Any:
        if not self.has_unread and not self.is_closed:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._driver.wait_until(lambda: self.has_unread or self._is_closed)
        if any(request.is_done for request in self._awaited):
            # redis-py registers a channel's handler only after `submit` has returned.
            await asyncio.sleep(0)
        return self._core.take() if self.has_unread and not self.is_closed else None

    async def close(self) -> None:
        was_closed, self._is_closed = self.is_closed, True
        if not was_closed:
            self.on_close(self)
            await self._driver.close()
