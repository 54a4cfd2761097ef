"""Waits for the results of tasks, on the `subscription` that the whole process shares.

Celery makes a `ResultConsumer` for each thread or greenlet. Each has an inbox, which it reads only
while somebody waits, so that `get(on_message=...)` also sees earlier states. A result that was
published during a gap is fetched instead.

Celery has no setting for the ids of tasks. So this module replaces the function that makes them
with one that prefers the subscription's spare ids. These are ordinary random UUIDs.
"""

# The base classes have no types.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import sys
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import redis
from celery import canvas
from celery.app import base as celery_app
from celery.backends import redis as celery_redis
from celery.backends.asynchronous import Drainer, greenletDrainer
from kombu.utils.uuid import uuid

from quorate.celery.subscription import Inbox, Subscription


class SharedClient(redis.Redis):
    """The connections of all backends with the same options."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._subscriptions: dict[int | None, Subscription] = {}
        weakref.finalize(self, _close_all, self._subscriptions).atexit = False

    def subscription(self, scope: int | None) -> Subscription:
        """Returns an open subscription, the same one for equal scopes."""
        known = self._subscriptions
        if (old := known.get(scope)) is None or old.is_closed:
            connection: Any = self.connection_pool.make_connection()
            new = Subscription(connection)
            if known.get(scope) is old:
                known[scope] = new
            else:  # another thread was quicker
                new.close()
        return known[scope]


def _close_all(subscriptions: dict[int | None, Subscription]) -> None:
    for each in subscriptions.values():
        each.close()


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
        if self._drained is None and self.result_consumer.awaited:
            self._drained = Future()
            threading.Thread(target=self._run, daemon=True).start()

    def wait_for(self, promise: Any, wait: Any, timeout: float | None = None) -> None:
        self.start()
        if not promise.ready:
            (self._drained.result if self._drained else wait)(timeout=timeout)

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
    last_sender: Subscription | None = None
    """The subscription that covers the last task that this process has sent."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.awaited: set[bytes] = set()
        self._source: tuple[Subscription, Inbox] | None = None
        super().__init__(*arguments, **options)
        self._is_green = isinstance(self.drainer, greenletDrainer)
        self.drainer = (_GreenDrainer if self._is_green else _Drainer)(self)

    def __del__(self) -> None:
        self.stop()

    def expect(self, task_id: str) -> None:
        """Collects the states of a task that is about to be sent, without Celery's retries."""
        if sys.is_finalizing():  # threads no longer run
            return
        backend = self.backend
        try:
            with suppress(redis.ResponseError):  # `get` reports it; polling needs no subscription
                self._listen([backend.get_key_for_task(task_id)], backend.get_key_for_task)
        except BaseException:
            self.cancel_for(task_id)
            raise
        ResultConsumer.last_sender = self._open_source()[0]

    def start(self, initial_task_id: str, **_: Any) -> None:
        self.consume_from(initial_task_id)

    def consume_from(self, task_id: str) -> None:
        name = self.backend.get_key_for_task(task_id)
        if name not in self.subscribed_to:
            with suppress(redis.ResponseError), self.reconnect_on_error():
                self._listen([name])
            if self._is_green:  # unlike `get`, `then` fetches nothing itself
                self._open_source()[1].note_gap(name)
        self.awaited.add(name)
        self.drainer.start()

    def cancel_for(self, task_id: str) -> None:
        self._leave([self.backend.get_key_for_task(task_id)])

    def stop(self) -> None:
        if self._source is not None:
            self._leave(list(self.subscribed_to))

    def drain_events(self, timeout: float | None = None) -> None:
        _, inbox = self._open_source()
        try:
            if (message := inbox.take(timeout)) is None:
                with self.reconnect_on_error():
                    self._reconnect_pubsub()
            elif message[0] in self.subscribed_to:
                self.on_state_change(self.backend.decode_result(message[1]), None)
        finally:
            inbox.wake()  # another thread may be waiting for the same result

    def _reconnect_pubsub(self) -> None:
        """Listens again to the channels that may have missed a state, and fetches their states."""
        _, inbox = self._open_source()
        missed = inbox.missed.copy()
        inbox.missed.difference_update(missed)
        if not (names := list(missed & self.subscribed_to)):
            return
        try:
            self._listen(names)
            for state in filter(None, self.backend.mget(names)):
                self.on_state_change(self.backend.decode_result(state), None)
        except BaseException:
            inbox.missed.update(names)
            raise

    def _open_source(self) -> tuple[Subscription, Inbox]:
        old = self._source
        if old is not None and not old[0].is_closed:
            return old
        # A greenlet runs only while the event loop of its own thread does.
        scope = threading.get_native_id() if self._is_green else None
        subscription, inbox = self.backend.client.subscription(scope), Inbox()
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
    subscription = ResultConsumer.last_sender
    spare = subscription.take_spare_id() if subscription and not (arguments or options) else None
    return spare or str(uuid(*arguments, **options))


for _module in (celery_app, canvas):
    if _module.uuid is uuid:  # the application may have its own kind of ids
        _module.uuid = _new_task_id
