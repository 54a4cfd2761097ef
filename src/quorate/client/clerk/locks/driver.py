"""The I/O of a Clerk's locks: connections, a timer and a subscription around `LeaseKeeper`.

It runs in an event loop: that of an `AsyncClerk`, or one in a thread of a `Clerk`. Its connections
are its own, so that a renewal never waits behind another call of the program.
"""

import asyncio
import contextlib
import os
import random
import re
import socket
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

import msgspec

from quorate.client.clerk.locks.clock import lease_time_us
from quorate.client.clerk.subscriptions import AsyncSubscription
from quorate.client.clerk.waiting import AsyncWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.waiting import ChannelMessage
from quorate.client.core.coordination.contender import Contender
from quorate.client.core.coordination.keeper import (
    MAX_CONTENDERS,
    Acquired,
    LeaseKeeper,
    LockCall,
    LockEvent,
)
from quorate.client.core.engine.deadlines import seconds_until
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import ClerkError
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.dialer import Dialer

MAX_REPLY_TIMEOUT_US = 2_000_000
"""A silent node is left sooner than by other calls, while there is time to renew at another."""
CLOSE_PATIENCE_S = 2.0
"""Closing waits for the releases until no call has ended for this long."""


class KeeperDriver:
    """Does the I/O for the keeper. It connects at the first `acquire`."""

    def __init__(self, route: Route, dialer: Dialer) -> None:
        settings = msgspec.structs.replace(
            route.settings,
            max_calls=2 * MAX_CONTENDERS,  # lost locks count no more, but may still have a call
            reply_timeout_us=min(route.settings.reply_timeout_us, MAX_REPLY_TIMEOUT_US),
        )
        self._route, self._dialer = route._replace(settings=settings), dialer
        new_core = partial(ClerkCore, self._route, random.SystemRandom())
        self._calls = AsyncDriver(new_core, dialer, route.cluster)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_closed = False
        self._listening: asyncio.Task[None] | None = None
        self._listening_at: str | None = None  # the node that it has tried first
        self._listeners: dict[Contender, Callable[[LockEvent], None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0
        self._has_answer = asyncio.Event()

    def _enter_loop(self) -> None:
        """Begins anew in each event loop: tasks, and so leases, end with their loop or process."""
        if (loop := self._calls.running_loop()) is not self._loop:
            self._loop, self._keeper = loop, LeaseKeeper(_new_client_id())
            self._listening = self._timer = None
            self._listeners, self._tasks, self._has_answer = {}, set(), asyncio.Event()
            if self._is_closed:
                self._keeper.close(lease_time_us())

    def acquire(
        self, contender: Contender, timeout_us: int | None, listener: Callable[[LockEvent], None]
    ) -> None:
        """Begins to wait. `listener` gets the contender's events, and must not block."""
        self._enter_loop()
        self._listeners[contender] = listener
        self._keeper.acquire(contender, lease_time_us(), timeout_us)
        self._turn()

    def release(self, contender: Contender) -> None:
        self._enter_loop()
        self._keeper.release(contender, lease_time_us())
        self._turn()
        if contender.report_at is None:
            self._listeners.pop(contender, None)

    async def close(self) -> None:
        """Leaves all locks and queues, as far as the cluster answers, and disconnects."""
        self._enter_loop()
        self._is_closed = True
        self._keeper.close(lease_time_us())
        self._turn()
        try:
            with contextlib.suppress(TimeoutError):
                while not self._keeper.is_idle:
                    self._has_answer.clear()
                    async with asyncio.timeout(CLOSE_PATIENCE_S):
                        await self._has_answer.wait()
        finally:
            self._stop_listening()
            await self._calls.close()
        while self._tasks:  # each call fails at once now
            await asyncio.wait(self._tasks)
        if self._timer is not None:
            self._timer.cancel()

    def _turn(self) -> None:
        ready = self._keeper.take_ready()
        for event in ready.events:
            listener = self._listeners[event.contender]
            if not isinstance(event, Acquired):  # any other event is a contender's last
                del self._listeners[event.contender]
            listener(event)
        for call in ready.calls:
            self._start(self._execute(call))
        server = self._calls.core.current_server
        has_moved = self._listening is not None and server not in {None, self._listening_at}
        if ready.subscribe or has_moved:
            # The leader applies a grant first, so the subscription follows the calls to it.
            self._stop_listening()
            self._listening, self._listening_at = self._start(self._listen(server)), server
        self._set_timer()

    def _stop_listening(self) -> None:
        if self._listening is not None:
            self._listening.cancel()
            self._listening = None

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine, name="quorate locks")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _set_timer(self) -> None:
        """Sets the timer to the keeper's deadline, unless it fires earlier, which is harmless."""
        deadline = self._keeper.deadline()
        if deadline is None or (self._timer is not None and self._timer_at <= deadline):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = deadline
        delay_s = (deadline - lease_time_us()) / 1_000_000
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._wake)

    def _wake(self) -> None:
        self._timer = None
        self._keeper.wake(lease_time_us())
        self._turn()

    async def _execute(self, call: LockCall) -> None:
        seconds = seconds_until(call.deadline, lease_time_us())
        try:
            result = await self._calls.execute(call.operation, seconds)
        except ClerkError as error:
            result = error
        self._keeper.answered(call, result, lease_time_us())
        self._has_answer.set()
        self._turn()

    async def _listen(self, first_server: str | None) -> None:
        waiting = AsyncWaits(self._calls, self._route._replace(first=first_server), self._dialer)
        command = [b"SUBSCRIBE", self._keeper.channel]
        try:
            subscriber = await waiting.subscribe([command], None)
            async with AsyncSubscription(subscriber) as subscription:
                self._keeper.subscribed(lease_time_us())
                self._turn()
                async for item in subscription:
                    if isinstance(item, ChannelMessage):
                        self._keeper.notified(item.data, lease_time_us())
                    else:
                        self._keeper.subscribed(lease_time_us())
                    self._turn()
        except ClerkError as error:
            self._listening = None
            self._keeper.subscription_failed(error, lease_time_us())
            self._turn()


def _new_client_id() -> bytes:
    """Returns a unique name that also tells an operator which process holds a lock."""
    host = re.sub(r"[^A-Za-z0-9.-]", "_", socket.gethostname())
    return f"{host}-{os.getpid()}-{os.urandom(8).hex()}".encode()
