"""Runs a client's *keeper*, which acquires, renews and releases its locks in the background.

A `Clerk` runs the keeper in a thread, and an `AsyncClerk` runs it in the event loop. Both use one
`_KeeperCore`, which connects the lease logic in `core.coordination` to the cluster. That core has
dedicated connections, so a renewal never waits behind another call from the application. A forked
process gets a new core, which ignores the parent's locks and waiters.
"""

import asyncio
import os
import random
import re
import socket
import sys
import threading
import time
import weakref
from collections.abc import Callable
from functools import partial

import msgspec

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.waiting import ChannelMessage, received_of
from quorate.client.core.coordination.contender import Contender
from quorate.client.core.coordination.keeper import (
    CLOSED,
    MAX_CONTENDERS,
    Acquired,
    LeaseKeeper,
    LockCall,
    LockEvent,
)
from quorate.client.core.engine.group import CoreGroup
from quorate.client.core.engine.interface import ClerkReady, Ticket
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import ClerkError, NotExecutedError
from quorate.client.core.pipelines.subscriber import SubscriberCore, SubscriberRequest
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.blocking import BlockingDriver, start_daemon
from quorate.client.drivers.dialer import Dialer
from quorate.runtime.clock import monotonic_us

MAX_REPLY_TIMEOUT_US = 2_000_000
"""The keeper gives up on a silent node sooner than other calls do, while there is still time to
renew leases through another node.
"""
CLOSE_PATIENCE_US = 2_000_000
"""Closing stops waiting for the releases once no call has finished for this long."""

_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)

_Listener = Callable[[LockEvent], None]
"""Receives the events of one contender. It is called during the driver's turn."""


def lease_time_us() -> int:
    """Returns a monotonic time. On Linux it also counts while the machine is suspended."""
    return (time.monotonic_ns() if _CLOCK is None else time.clock_gettime_ns(_CLOCK)) // 1000


class KeeperThread:
    """The thread-safe keeper of a `Clerk`.

    Its background thread starts on the first `acquire` in each process. The keeper is closed when
    the application exits, or when neither the Clerk nor a lock refers to it.
    """

    def __init__(self, route: Route, dialer: Dialer) -> None:
        self._arguments = route, dialer
        self._running: dict[int, _RunningKeeper] = {}  # by process
        self._start_locks: dict[int, threading.RLock] = {}
        self._is_closed = False

    def acquire(self, contender: Contender, timeout_us: int | None, listener: _Listener) -> None:
        if (process := os.getpid()) not in self._running:  # Ctrl-C can leave a mutex held
            with self._start_locks.setdefault(process, threading.RLock()):
                if process not in self._running and not self._is_closed:
                    self._running[process] = running = _RunningKeeper(*self._arguments)
                    weakref.finalize(self, running.post, _KeeperCore.leave_all)
        self._post(lambda core, now: core.acquire(contender, timeout_us, listener, now))
        if self._is_closed or self._running[process].is_closing:  # the post may have come too late
            self._post(_KeeperCore.leave_all)
            raise NotExecutedError(CLOSED)

    def cancel(self, contender: Contender) -> None:
        self._post(lambda core, now: core.cancel(contender, now))

    def release(self, contender: Contender) -> None:
        self._post(lambda core, now: core.release(contender, now))

    @property
    def is_current_thread(self) -> bool:
        """Whether the keeper's thread is calling, as it does when it collects a generator."""
        running = self._running.get(os.getpid())
        return running is not None and running.thread is threading.current_thread()

    def close(self) -> None:
        """Releases all locks and leaves all queues if the cluster answers, then disconnects."""
        self._is_closed = True
        if (running := self._running.get(os.getpid())) is not None:
            running.close()

    def _post(self, action: Callable[[_KeeperCore, int], object]) -> None:
        if (running := self._running.get(os.getpid())) is not None:
            running.post(action)


class _RunningKeeper:
    """The keeper's background thread in one process.

    This object must not refer to the `KeeperThread`, which could then never be garbage-collected.
    Application threads never run the driver's loop, so Ctrl-C never interrupts the core.
    """

    def __init__(self, route: Route, dialer: Dialer) -> None:
        self.is_closing = False
        self._driver = BlockingDriver(partial(_KeeperCore, route), dialer, route.cluster)
        self._core = self._driver.core
        self._process = os.getpid()
        self.thread = start_daemon("quorate locks", self._run)
        # This finalizer runs only at exit. With `atexit`, the keeper would close before the exit
        # handlers that the application registered earlier.
        self._at_exit = weakref.finalize(self, self.close)

    def post(self, action: Callable[[_KeeperCore, int], object]) -> None:
        if os.getpid() == self._process and not self._core.is_closed and not sys.is_finalizing():
            self._driver.post_to_reader(action)

    def close(self) -> None:
        self.is_closing = True
        self.post(_KeeperCore.leave_all)
        if os.getpid() != self._process or threading.current_thread() is self.thread:
            return
        # Join with a timeout: a signal handler or finalizer may hold a mutex that the thread needs.
        closes_at: int | None = 0
        while closes_at != self._core.closes_at and not sys.is_finalizing():
            closes_at = self._core.closes_at
            self.thread.join(2 * CLOSE_PATIENCE_US / 1e6)

    def _run(self) -> None:
        self._driver.wait_until(lambda: self._core.is_closed)
        self._at_exit.detach()


class AsyncKeeper:
    """The asyncio version of `KeeperThread`. It runs in the event loop that used it last."""

    def __init__(self, route: Route, dialer: Dialer) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self._driver = AsyncDriver(partial(_next_core, route, {}), dialer, route.cluster)

    def enter_loop(self) -> asyncio.AbstractEventLoop:
        """Moves to the running loop; raises `RuntimeError` while another one uses the keeper."""
        self.loop = self._driver.running_loop()
        return self.loop

    def acquire(self, contender: Contender, timeout_us: int | None, listener: _Listener) -> None:
        self.enter_loop()
        self._driver.post(lambda core, now: core.acquire(contender, timeout_us, listener, now))

    def cancel(self, contender: Contender) -> None:
        self._driver.post(lambda core, now: core.cancel(contender, now))

    def release(self, contender: Contender) -> None:
        self._driver.post(lambda core, now: core.release(contender, now))

    async def close(self) -> None:
        """Closes the keeper. If this is cancelled, the releases continue in the background."""
        self.enter_loop()
        self._driver.post(_KeeperCore.leave_all)
        await self._driver.flush()
        await self._driver.wait_until(lambda: self._driver.core.is_closed)
        await self._driver.close()


def _next_core(route: Route, by_process: dict[int, _KeeperCore]) -> _KeeperCore:
    """Returns a new core. If Ctrl-C interrupted the previous core, ends its waits and leases."""
    if (interrupted := by_process.pop(os.getpid(), None)) is not None:
        interrupted.close(monotonic_us())
        interrupted.take_ready()
    return by_process.setdefault(os.getpid(), _KeeperCore(route))


class _KeeperCore(CoreGroup):
    """Connects a `LeaseKeeper` with a core for its calls and a core for its subscription.

    `now` is the driver's time. The `LeaseKeeper` gets `lease_time_us` instead.
    """

    def __init__(self, route: Route) -> None:
        settings = msgspec.structs.replace(
            route.settings,
            # A lost lock no longer counts as a contender, but may still have a call in progress.
            max_calls=2 * MAX_CONTENDERS,
            reply_timeout_us=min(route.settings.reply_timeout_us, MAX_REPLY_TIMEOUT_US),
        )
        self._route = route._replace(settings=settings)
        self._clerk = ClerkCore(self._route, random.SystemRandom())
        super().__init__(self._clerk)
        self.is_closed = False
        self.closes_at: int | None = None
        """When the core stops waiting for the releases; None before `leave_all`."""
        self._client_id = _new_client_id()
        self._keeper = LeaseKeeper(self._client_id, random.SystemRandom())
        self._listeners: dict[Contender, _Listener] = {}
        self._calls: dict[Ticket, LockCall] = {}
        self._subscription: tuple[SubscriberCore, SubscriberRequest] | None = None
        self._subscribed_at: str | None = None  # the node that the subscription tried first

    # ------------------------------------------------------------------ the application

    def acquire(
        self, contender: Contender, timeout_us: int | None, listener: _Listener, now: int
    ) -> None:
        self._listeners[contender] = listener
        self._keeper.acquire(contender, lease_time_us(), timeout_us)
        self._carry_out(now)

    def cancel(self, contender: Contender, now: int) -> None:
        if contender in self._listeners:
            self._keeper.cancel(contender, lease_time_us())
            self._carry_out(now)

    def release(self, contender: Contender, now: int) -> None:
        if contender.id.startswith(self._client_id):
            self._keeper.release(contender, lease_time_us())
            self._carry_out(now)
            if contender.report_at is None:
                self._listeners.pop(contender, None)

    def leave_all(self, now: int) -> None:
        """Ends all waits and leases, and closes the core when the cluster has confirmed that."""
        self.closes_at = self.closes_at or now + CLOSE_PATIENCE_US
        self._keeper.close(lease_time_us())
        self._carry_out(now)

    # ------------------------------------------------------------------ the driver

    def close(self, now: int) -> None:
        self.leave_all(now)
        self.is_closed = True
        self._unsubscribe(now)
        self._clerk.close(now)

    def deadline(self) -> int | None:
        if self.is_closed:
            return None
        times = [super().deadline(), self.closes_at]
        if (due := self._keeper.deadline()) is not None:
            times.append(due - lease_time_us() + monotonic_us())
        return min([each for each in times if each is not None], default=None)

    def wake(self, now: int) -> None:
        super().wake(now)
        self._keeper.wake(lease_time_us())
        self._carry_out(now)

    def take_ready(self) -> ClerkReady:
        now = monotonic_us()
        self._read_grants(now)
        self._read_outcomes(now)
        if self.closes_at is not None and (self._keeper.is_idle or now >= self.closes_at):
            self.close(now)
            self._read_outcomes(now)
        if self._subscription and self._clerk.current_server not in {None, self._subscribed_at}:
            self._subscribe(now)
        return super().take_ready()

    def _carry_out(self, now: int) -> None:
        while (ready := self._keeper.take_ready()).events or ready.calls or ready.subscribe:
            for event in ready.events:
                listener = self._listeners[event.contender]
                if not isinstance(event, Acquired):  # any other event is a contender's last
                    del self._listeners[event.contender]
                listener(event)
            for call in ready.calls:
                deadline = now + call.deadline - call.sent_at
                try:
                    self._calls[self._clerk.call(call.operation, now, deadline)] = call
                except ClerkError as error:
                    self._keeper.answered(call, error, lease_time_us())
            if ready.subscribe:
                self._subscribe(now)

    def _read_outcomes(self, now: int) -> None:
        while outcomes := self.collect(self._clerk):
            for outcome in outcomes:
                call = self._calls.pop(outcome.ticket)
                self._keeper.answered(call, outcome.result, lease_time_us())
            if self.closes_at is not None:
                self.closes_at = now + CLOSE_PATIENCE_US
            self._carry_out(now)

    # ------------------------------------------------------------------ the subscription

    def _subscribe(self, now: int) -> None:
        """Subscribes to grants at the node that receives the keeper's calls.

        That node is usually the leader, which is the first to apply a grant.
        """
        self._unsubscribe(now)
        self._subscribed_at = self._clerk.current_server
        route = self._route._replace(first=self._subscribed_at, follows_leader=False)
        subscriber = SubscriberCore(route, random.SystemRandom(), None)
        request = SubscriberRequest.of([b"SUBSCRIBE", self._keeper.channel])
        subscriber.submit(request, now)
        self._subscription = subscriber, request
        self.add(subscriber)

    def _unsubscribe(self, now: int) -> None:
        if self._subscription is not None:
            self.remove(self._subscription[0], now)
            self._subscription = None

    def _read_grants(self, now: int) -> None:
        if self._subscription is None:
            return
        subscriber, request = self._subscription
        self.collect(subscriber)
        failure = request.failure
        try:
            while subscriber.has_unread:
                if isinstance(item := received_of(subscriber.take()), ChannelMessage):
                    self._keeper.notified(item.data, lease_time_us())
                else:
                    self._keeper.subscribed(lease_time_us())
        except ClerkError as error:
            failure = error
        if isinstance(failure, ClerkError):
            self._unsubscribe(now)
            self._keeper.subscription_failed(failure, lease_time_us())
        self._carry_out(now)


def _new_client_id() -> bytes:
    """Returns a unique name that also tells an operator which process holds a lock."""
    host = re.sub(r"[^A-Za-z0-9.-]", "_", socket.gethostname())
    return f"{host}-{os.getpid()}-{os.urandom(8).hex()}".encode()
