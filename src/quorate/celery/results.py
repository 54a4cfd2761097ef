"""Waits for the results of tasks, on the `subscription` that the whole process shares.

Celery makes a `ResultConsumer` for each thread or greenlet. Each has an inbox, which it reads only
while somebody waits, so that `get(on_message=...)` also sees earlier states. A result that was
published during a gap is fetched instead.

With gevent or eventlet, a connection belongs to the event loop of one thread, and the shared ones
belong to the main thread. Other threads of the operating system, such as those of gevent's thread
pool, get connections of their own, and poll for results.

Celery has no setting for the ids of tasks. So this module replaces the function that makes them
with one that prefers the subscription's spare ids. These are ordinary random UUIDs.
"""

# The base classes have no types.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import redis
from celery import canvas
from celery.app import base as celery_app
from celery.backends import redis as celery_redis
from celery.backends.asynchronous import Drainer, greenletDrainer
from kombu.utils.compat import detect_environment
from kombu.utils.uuid import uuid

from quorate.celery.subscription import Inbox, Subscription
from quorate.client.redis_py.blocking_connection import ConnectionPool

POLL_S = 0.05


def _may_share() -> bool:
    """Whether the current thread may use the connections that the process shares."""
    if detect_environment() == "default":
        return True
    # After a fork, the main thread's recorded id is stale. On Linux, it should be the process id.
    return threading.get_native_id() in (threading.main_thread().native_id, os.getpid())


class SharedClient(redis.Redis):
    """The connections of all backends with the same options."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._options = options
        self._unshared = threading.local()
        self._subscription: Subscription | None = None
        super().__init__(connection_pool=ConnectionPool(**options))

    @property
    def connection_pool(self) -> Any:
        if _may_share():
            return self._shared_pool
        if not hasattr(self._unshared, "pool"):
            self._unshared.pool = ConnectionPool(**self._options)
        return self._unshared.pool

    @connection_pool.setter
    def connection_pool(self, pool: Any) -> None:
        self._shared_pool = pool

    def subscription(self) -> Subscription:
        """Returns the shared subscription, and replaces it first if it is closed."""
        old = self._subscription
        if old is not None and not old.is_closed:
            return old
        new = Subscription(self.connection_pool.make_connection())
        if self._subscription is old:
            self._subscription = new
            new.close_with(self)
        else:  # another thread was quicker
            new.close()
        return self._subscription or new


class _Drainer(Drainer):
    """Reads results in the waiting thread."""

    def wait_for(self, promise: Any, wait: Any, timeout: float | None = None) -> None:
        if not promise.ready:
            wait(timeout=timeout)


class _GreenDrainer(Drainer):
    """Reads results in a greenlet until none is awaited. Celery's greenlet would never exit."""

    _drained: Future[None] | None = None
    """The outcome of the greenlet's current read, if the greenlet is running."""

    def start(self) -> None:
        if self._drained is None and self.result_consumer.awaited and _may_share():
            self._drained = Future()
            threading.Thread(target=self._run, daemon=True).start()

    def wait_for(self, promise: Any, wait: Any, timeout: float | None = None) -> None:
        self.start()
        if not promise.ready:
            drained = self._drained if _may_share() else None
            (drained.result if drained else wait)(timeout=timeout)

    def _run(self) -> None:
        while drained := self._drained:
            try:
                self.result_consumer.drain_events(timeout=1)
            except Exception as error:
                self._drained = None
                drained.set_exception(error)
                raise
            self._drained = Future() if self.result_consumer.awaited else None
            drained.set_result(None)


class ResultConsumer(celery_redis.ResultConsumer):
    """Replaces all of Celery's methods that use a connection.

    Attributes:
        subscribed_to: the channels that fill the inbox. A task's channel has the name of its key.
        awaited: those of them for which `get` or `then` has been called.
    """

    drainer: Any
    last_subscription: Subscription | None = None
    """The subscription to the result of the last task that this process has sent."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.awaited: set[bytes] = set()
        self._source: tuple[Subscription, Inbox] | None = None
        self._polled: list[bytes] = []
        super().__init__(*arguments, **options)
        self._is_green = isinstance(self.drainer, greenletDrainer)
        self.drainer = (_GreenDrainer if self._is_green else _Drainer)(self)

    def __del__(self) -> None:
        self.stop()

    def expect(self, task_id: str) -> None:
        """Collects the states of a task that is about to be sent, without Celery's retries."""
        if sys.is_finalizing() or not _may_share():
            return
        backend = self.backend
        try:
            with suppress(redis.ResponseError):  # `get` reports it; polling needs no subscription
                self._listen([backend.get_key_for_task(task_id)], backend.get_key_for_task)
        except BaseException:
            self.cancel_for(task_id)
            raise
        ResultConsumer.last_subscription = self._open_source()[0]

    def start(self, initial_task_id: str, **_: Any) -> None:
        self.consume_from(initial_task_id)

    def consume_from(self, task_id: str) -> None:
        name = self.backend.get_key_for_task(task_id)
        if name not in self.subscribed_to:
            self.subscribed_to.add(name)
            if _may_share():
                with suppress(redis.ResponseError), self.reconnect_on_error():
                    self._listen([name])
                if self._is_green:  # unlike `get`, `then` fetches nothing itself
                    self._open_source()[1].note_gap(name)
            elif self._source is not None:
                self._source[1].missed.add(name)
        self.awaited.add(name)
        self.drainer.start()

    def cancel_for(self, task_id: str) -> None:
        self._leave([self.backend.get_key_for_task(task_id)])

    def stop(self) -> None:
        if self._source is not None:
            self._leave(list(self.subscribed_to))

    def drain_events(self, timeout: float | None = None) -> None:
        if not _may_share():
            self._poll()
        elif (message := self._open_source()[1].take(timeout)) is not None:
            self._deliver([message])
        else:
            with self.reconnect_on_error():
                self._reconnect_pubsub()

    def _deliver(self, states: list[bytes]) -> None:
        try:
            for state in states:
                self.on_state_change(self.backend.decode_result(state), None)
        finally:
            if states and self._source and _may_share():
                self._source[1].wake()  # another thread may be waiting for the same result

    def _fetch(self, names: Iterable[bytes]) -> list[bytes]:
        keys = list(names)
        return list(filter(None, self.backend.mget(keys))) if keys else []

    def _poll(self) -> None:
        time.sleep(POLL_S)
        known, self._polled = set(self._polled), self.backend.ensure(self._fetch, [self.awaited])
        self._deliver([state for state in self._polled if state not in known])

    def _reconnect_pubsub(self) -> None:
        """Listens again to the channels that may have missed a state, and fetches their states."""
        _, inbox = self._open_source()
        missed = inbox.missed.copy()
        inbox.missed.difference_update(missed)
        if not (names := list(missed & self.subscribed_to)):
            return
        try:
            self._listen(names)
            self._deliver(self._fetch(names))
        except BaseException:
            inbox.missed.update(names)
            raise

    def _open_source(self) -> tuple[Subscription, Inbox]:
        old = self._source
        if old is not None and not old[0].is_closed:
            return old
        subscription, inbox = self.backend.client.subscription(), Inbox(self.subscribed_to)
        inbox.missed.update(self.subscribed_to)
        if self._source is old:  # unless another thread was quicker
            self._source = subscription, inbox
        return self._source or (subscription, inbox)

    def _listen(self, names: list[bytes], name_of: Callable[[str], bytes] | None = None) -> None:
        while True:
            subscription, inbox = self._open_source()
            self.subscribed_to.update(names)
            try:
                if subscription.listen(inbox, names, name_of):
                    return
            except BaseException:
                inbox.missed.update(names)
                raise

    def _leave(self, names: list[bytes]) -> None:
        self.subscribed_to.difference_update(names)
        self.awaited.difference_update(names)
        if (source := self._source) is not None:
            source[0].leave(source[1], names)


def _new_task_id(*arguments: Any, **options: Any) -> str:
    subscription = ResultConsumer.last_subscription
    spare = subscription.take_spare_id() if subscription and not (arguments or options) else None
    return spare or str(uuid(*arguments, **options))


for _module in (celery_app, canvas):
    if _module.uuid is uuid:  # the application may have its own kind of ids
        _module.uuid = _new_task_id
