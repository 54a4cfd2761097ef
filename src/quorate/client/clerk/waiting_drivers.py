"""Gives each waiting call and each subscription of a Clerk a connection of its own."""

import os
import random
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Generic, TypeVar

from quorate.client.clerk.async_driver import AsyncDriver
from quorate.client.clerk.blocking_driver import BlockingDriver
from quorate.client.clerk.cancel_scope import CancelScope
from quorate.client.clerk.links import AsyncClerkLink, BlockingClerkLink
from quorate.client.connection.access import Access
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.waiting import (
    FIND_CLUSTER,
    NodeRefusalError,
    WaitingStates,
    for_caller,
    result_of,
)
from quorate.client.core.errors import NotExecutedError, TooManyCallsError
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.steps import Words
from quorate.client.core.pipelines.subscriber import SubscriberRequest
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers import asynchronous, blocking
from quorate.client.drivers.asynchronous import SubscriberTask
from quorate.client.drivers.blocking import SubscriberThread
from quorate.runtime.clock import monotonic_us

Result = TypeVar("Result")
Link = TypeVar("Link", bound=BlockingClerkLink | AsyncClerkLink)

MAX_IDLE_LINKS = 64
"""How many connections stay open for later waiting calls."""


class _WaitingDriver(Generic[Link]):
    """The part without I/O. Threads need no lock: each change is one operation of a container."""

    def __init__(
        self,
        main: BlockingDriver | AsyncDriver,
        link_class: Callable[[Access, ClerkSettings], Link],
        servers: tuple[str, ...],
        access: Access,
        settings: ClerkSettings,
    ) -> None:
        self._main = main
        self._link_class = link_class
        self._access = access
        self._settings = settings
        self._states = WaitingStates(servers, settings, random.Random(), main.outages)
        self._idle: deque[tuple[ClientState, Link]] = deque()
        self._busy: dict[ClientState, Link] = {}
        self._is_closed = False

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def close_sessions(self) -> list[tuple[bytes, ...]]:
        """Returns the requests that end the sessions of the calls that have returned."""
        return self._states.close_sessions(monotonic_us())

    def _new_link(self) -> Link:
        return self._link_class(self._access, self._settings)

    def _check_open(self) -> None:
        if self._is_closed:
            raise NotExecutedError("the Clerk is closed")

    def _borrow(self, timeout: float | None) -> tuple[ClientState, Link]:
        if len(self._busy) >= self._settings.max_calls:
            raise TooManyCallsError(f"{len(self._busy)} calls of this Clerk are waiting")
        idle: ClientState | None
        try:
            idle, link = self._idle.pop()
        except IndexError:
            idle, link = None, self._new_link()
        state = self._states.prepare(self._main.core, timeout, idle)
        self._busy[state] = link
        return state, link

    def _keep(self, state: ClientState) -> bool:
        """Ends a call; returns whether its link stays open for another."""
        link = self._busy.pop(state)
        if self._is_closed or len(self._idle) >= MAX_IDLE_LINKS:
            return False
        self._idle.append((state, link))
        return True

    def _cancel_all(self) -> list[Link]:
        """Ends all waits; returns the links to close."""
        self._is_closed = True
        busy = self._busy.copy()
        for state in busy:
            state.cancel(monotonic_us())
        return [*busy.values(), *[link for _, link in self._idle.copy()]]


class BlockingWaitingDriver(_WaitingDriver[BlockingClerkLink]):
    def __init__(
        self,
        main: BlockingDriver,
        servers: tuple[str, ...],
        access: Access,
        settings: ClerkSettings,
    ) -> None:
        super().__init__(main, BlockingClerkLink, servers, access, settings)
        self._driver = main
        self._process = os.getpid()
        self._subscribers: weakref.WeakSet[SubscriberThread] = weakref.WeakSet()

    def _find_cluster(self, timeout: float | None) -> None:
        if self._driver.core.pin.cluster is None or self._process != os.getpid():
            self._driver.execute(FIND_CLUSTER, timeout)  # it refuses a forked process

    def execute(
        self, operation: Operation[Result], timeout: float | None, scope: CancelScope | None = None
    ) -> Result:
        self._find_cluster(timeout)
        state, link = self._borrow(timeout)
        try:
            call = state.call([list(operation.arguments)], monotonic_us(), is_linked=link.is_open)
            self._check_open()  # after `call`, which forgets an earlier `cancel`
            with _cancellable(scope, state, link.close):
                (reply,) = blocking.execute(call, state, link)
        except NodeRefusalError as refusal:
            reply = refusal
        finally:
            if not self._keep(state):
                link.close()
        return result_of(operation, reply)

    def subscribe(self, commands: list[Words], timeout: float | None) -> SubscriberThread:
        self._find_cluster(timeout)
        state = self._states.prepare(self._driver.core, timeout).new_subscriber()
        subscriber = SubscriberThread(state, self._new_link())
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
        for link in self._cancel_all():
            link.close()
        for subscriber in list(self._subscribers):
            subscriber.close()


class AsyncWaitingDriver(_WaitingDriver[AsyncClerkLink]):
    def __init__(
        self, main: AsyncDriver, servers: tuple[str, ...], access: Access, settings: ClerkSettings
    ) -> None:
        super().__init__(main, AsyncClerkLink, servers, access, settings)
        self._driver = main
        self._subscribers: weakref.WeakSet[SubscriberTask] = weakref.WeakSet()

    async def _find_cluster(self, seconds: float | None) -> None:
        self._driver.running_loop()
        if self._driver.core.pin.cluster is None:
            await self._driver.execute(FIND_CLUSTER, seconds)
        self._check_open()

    async def execute(
        self, operation: Operation[Result], seconds: float | None, scope: CancelScope | None = None
    ) -> Result:
        await self._find_cluster(seconds)
        state, link = self._borrow(seconds)
        try:
            call = state.call([list(operation.arguments)], monotonic_us(), is_linked=link.is_open)
            with _cancellable(scope, state, link.abort):
                (reply,) = await asynchronous.execute(call, state, link)
        except NodeRefusalError as refusal:
            reply = refusal
        finally:
            if not self._keep(state):
                link.abort()  # without waiting: a cancellation here would lose the element
        return result_of(operation, reply)

    async def subscribe(self, commands: list[Words], seconds: float | None) -> SubscriberTask:
        await self._find_cluster(seconds)
        state = self._states.prepare(self._driver.core, seconds).new_subscriber()
        subscriber = SubscriberTask(state, self._new_link())
        self._subscribers.add(subscriber)
        try:
            for words in commands:
                _check(await subscriber.submit(words))
        except BaseException:
            await subscriber.close()
            raise
        return subscriber

    async def close(self) -> None:
        for link in self._cancel_all():
            await link.close()
        for subscriber in list(self._subscribers):
            await subscriber.close()


def _cancellable(
    scope: CancelScope | None, state: ClientState, drop_link: Callable[[], None]
) -> AbstractContextManager[None]:
    def interrupt() -> None:
        state.cancel(monotonic_us())
        drop_link()

    return nullcontext() if scope is None else scope.covering(interrupt)


def _check(request: SubscriberRequest) -> None:
    if (error := request.failure or request.refusal) is not None:
        raise for_caller(error)
