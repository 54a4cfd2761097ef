"""Runs a Clerk's waiting calls and subscriptions, each on a dedicated connection.

A *waiting call* is a blocking command, such as `pop_front(wait=5)`. On the Clerk's main connection,
it would delay all other calls. It therefore borrows a link (see `core.pipelines`) from a pool that
this module keeps.
"""

import contextlib
import random
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial

from quorate.client.clerk.subscriptions import AsyncSubscription, Subscription
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.waiting import FIND_CLUSTER, result_of
from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.engine.interface import CoreDriver
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import NotExecutedError, TooManyCallsError, error_of
from quorate.client.core.pipelines.caller import RedisCaller, SharedLinks
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import FastParser
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriber import SubscriberCore, SubscriberRequest
from quorate.client.core.pipelines.waiting import slice_for
from quorate.client.drivers import asynchronous, blocking
from quorate.client.drivers.asynchronous import AsyncDriver
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.dialer import Dialer
from quorate.client.drivers.subscribers import AsyncSubscriber, SubscriberThread
from quorate.runtime.clock import monotonic_us

MAX_IDLE_LINKS = 64
"""How many connections stay open for later waiting calls."""


class CancelScope:
    """Lets another thread or task cancel the current waiting call, and all later calls.

    A scope covers one call at a time.
    """

    def __init__(self) -> None:
        self.is_cancelled = False
        self._lock = threading.RLock()  # a signal handler may cancel
        self._interrupt: Callable[[], None] | None = None

    def cancel(self) -> None:
        with self._lock:  # so that the call's link cannot pass to another call meanwhile
            self.is_cancelled = True
            if self._interrupt is not None:
                self._interrupt()

    @contextlib.contextmanager
    def covering(self, interrupt: Callable[[], None]) -> Iterator[None]:
        """Within this block, `cancel` calls `interrupt`."""
        try:
            self._interrupt = interrupt
            if self.is_cancelled:
                raise NotExecutedError("the call was cancelled")
            yield
        finally:
            with self._lock:
                self._interrupt = None


class _WaitingCalls[LinkDriver: CoreDriver[CommandLink]]:
    """The I/O-free base of `BlockingWaits` and `AsyncWaits`.

    It needs no lock, because each change is a single container operation.
    """

    def __init__(
        self,
        driver_class: Callable[[Callable[[], CommandLink], Dialer, KnownCluster], LinkDriver],
        route: Route,
        dialer: Dialer,
    ) -> None:
        self.is_closed = False
        self._route = route = route._replace(follows_leader=False)
        self._dialer = dialer
        new_core = partial(CommandLink, route, random.SystemRandom())
        fast = dialer.with_parser(FastParser)
        self._links = SharedLinks(lambda _: driver_class(new_core, fast, route.cluster))
        self._idle: deque[RedisCaller[LinkDriver]] = deque()
        self._busy: set[RedisCaller[LinkDriver]] = set()

    def _check_open(self) -> None:
        if self.is_closed:
            raise NotExecutedError("the Clerk is closed")

    def _new_subscriber(self, timeout: float | None) -> SubscriberCore:
        return SubscriberCore(self._route, random.SystemRandom(), deadline_after(timeout, 0))

    def _borrow(self, timeout: float | None) -> RedisCaller[LinkDriver]:
        """Borrows a caller for one call. `timeout` limits how long the cluster may be down."""
        if len(self._busy) >= self._route.settings.max_calls:
            raise TooManyCallsError(f"{len(self._busy)} calls of this Clerk are waiting")
        timeout_us = deadline_after(timeout, 0)
        try:
            caller = self._idle.pop()
        except IndexError:
            slice_us = slice_for(self._route.settings, hedges=self._route.hedges)
            state = ClientState(self._route.profile, None, slice_us=slice_us)
            caller = RedisCaller(state, self._links, shares=False)
        caller.state.sender.timeout_us = timeout_us
        self._busy.add(caller)
        return caller

    def _give_back(self, caller: RedisCaller[LinkDriver]) -> None:
        self._busy.discard(caller)
        if self.is_closed or len(self._idle) >= MAX_IDLE_LINKS:
            caller.close()
        else:
            self._idle.append(caller)

    def _close_callers(self) -> list[LinkDriver]:
        self.is_closed = True
        busy = self._busy.copy()
        for caller in busy:
            caller.cancel(monotonic_us())
        return [link for caller in (*self._idle.copy(), *busy) for link in caller.close()]


class BlockingWaits(_WaitingCalls[BlockingDriver[CommandLink]]):
    def __init__(self, main: BlockingDriver[ClerkCore], route: Route, dialer: Dialer) -> None:
        super().__init__(BlockingDriver, route, dialer)
        self._main = main
        self._subscribers: weakref.WeakSet[SubscriberThread] = weakref.WeakSet()

    def _find_cluster(self, timeout: float | None) -> None:
        if self._route.pin.cluster is None:
            self._main.execute(FIND_CLUSTER, timeout)

    def execute[Result](
        self, operation: Operation[Result], timeout: float | None, scope: CancelScope | None = None
    ) -> Result:
        self._find_cluster(timeout)
        caller = self._borrow(timeout)
        try:
            plan = caller.state.call([list(operation.arguments)], monotonic_us())
            self._check_open()  # must follow `call`, which clears an earlier `cancel`
            with _cancellable(scope, caller):
                (reply,) = blocking.run_call(caller, plan)
        finally:
            self._give_back(caller)
        return result_of(operation, reply)

    def subscribe(self, commands: list[Words], timeout: float | None) -> Subscription:
        start = partial(self._subscribe, commands, timeout)
        return Subscription(start(), start)

    def _subscribe(self, commands: list[Words], timeout: float | None) -> SubscriberThread:
        self._find_cluster(timeout)
        core = self._new_subscriber(timeout)
        subscriber = SubscriberThread(core, self._dialer, self._route.cluster)
        self._subscribers.add(subscriber)
        try:
            self._check_open()
            for words in commands:
                _check(subscriber.submit(words))
        except BaseException:
            subscriber.close()
            raise
        return subscriber

    def close(self) -> None:
        self._close_callers()
        for subscriber in list(self._subscribers):
            subscriber.close()


class AsyncWaits(_WaitingCalls[AsyncDriver[CommandLink]]):
    def __init__(self, main: AsyncDriver[ClerkCore], route: Route, dialer: Dialer) -> None:
        super().__init__(AsyncDriver, route, dialer)
        self._main = main
        self._subscribers: set[AsyncSubscriber] = set()

    async def _find_cluster(self, seconds: float | None) -> None:
        self._main.running_loop()
        if self._route.pin.cluster is None:
            await self._main.execute(FIND_CLUSTER, seconds)
        self._check_open()

    async def execute[Result](
        self, operation: Operation[Result], seconds: float | None, scope: CancelScope | None = None
    ) -> Result:
        await self._find_cluster(seconds)
        caller = self._borrow(seconds)
        try:
            with _cancellable(scope, caller):
                (reply,) = await asynchronous.run_call(caller, [list(operation.arguments)])
        finally:
            self._give_back(caller)
        return result_of(operation, reply)

    async def subscribe(self, commands: list[Words], seconds: float | None) -> AsyncSubscription:
        start = partial(self._subscribe, commands, seconds)
        return AsyncSubscription(await start(), start)

    async def _subscribe(self, commands: list[Words], seconds: float | None) -> AsyncSubscriber:
        await self._find_cluster(seconds)
        core = self._new_subscriber(seconds)
        subscriber = AsyncSubscriber(core, self._dialer, self._route.cluster)
        self._subscribers.add(subscriber)
        subscriber.on_close = self._subscribers.discard
        try:
            for words in commands:
                _check(await subscriber.submit(words))
        except BaseException:
            await subscriber.close()
            raise
        return subscriber

    async def close(self) -> None:
        for link in self._close_callers():
            await link.flush()
        for subscriber in list(self._subscribers):
            await subscriber.close()


def _cancellable[LinkDriver: CoreDriver[CommandLink]](
    scope: CancelScope | None, caller: RedisCaller[LinkDriver]
) -> contextlib.AbstractContextManager[None]:
    if scope is None:
        return contextlib.nullcontext()
    return scope.covering(lambda: caller.cancel(monotonic_us()))


def _check(request: SubscriberRequest) -> None:
    if request.failure is not None:
        raise request.failure
    if request.refusal is not None:
        raise error_of(request.refusal)
