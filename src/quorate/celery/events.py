"""Sends a worker's events, which tools such as Flower display, in batches.

Celery publishes events from the worker's main loop, which would wait for a commit several times for
each task. No task waits for an event, so a thread publishes them a moment later, in their order.
Other broadcasts, such as remote control commands, and the events of producers never wait.
"""

# The base class has no types, and is meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import weakref
from collections import deque
from collections.abc import Callable
from typing import Any

import redis
from celery import signals
from kombu.transport import redis as kombu_redis
from kombu.utils.json import dumps

from quorate.celery.shared import log
from quorate.celery.threads import NativeThread

PAUSE_S = 0.05
"""The time between two batches. An event after a longer silence is sent at once."""
MAX_BATCH = 500
MAX_UNSENT = 20_000
"""Beyond this number, the oldest events are dropped."""

_consumers: weakref.WeakSet[Any] = weakref.WeakSet()
"""Celery's `Consumer` of each worker in this process."""


class _Publisher:
    """Publishes messages from a thread, until `stop` has been called and all are sent.

    Args:
        connect: called in the thread, which shares no connection with the worker.
    """

    def __init__(self, connect: Callable[[], redis.Redis]) -> None:
        self._unsent: deque[tuple[str, str]] = deque(maxlen=MAX_UNSENT)
        self._is_idle = False
        self._last_loss = ""
        self._thread = NativeThread()
        self._thread.start(lambda: self._run(connect()))

    def add(self, channel: str, message: str) -> None:
        if len(self._unsent) == MAX_UNSENT:
            self._report_loss("too many are waiting for the cluster")
        self._unsent.append((channel, message))
        if self._is_idle:
            self._thread.wake()

    def stop(self) -> None:
        self._thread.stop()

    def _run(self, client: redis.Redis) -> None:
        while not self._thread.is_stopping or self._unsent:
            self._is_idle = True  # before the check, so that no event goes unnoticed
            if not self._unsent:
                self._thread.sleep()
                continue
            self._is_idle = False
            self._publish(client)
            if len(self._unsent) < MAX_BATCH and not self._thread.is_stopping:
                self._thread.sleep(PAUSE_S)
        client.connection_pool.disconnect()

    def _publish(self, client: redis.Redis) -> None:
        pipeline = client.pipeline(transaction=False)
        for _ in range(min(MAX_BATCH, len(self._unsent))):
            pipeline.publish(*self._unsent.popleft())
        try:
            pipeline.execute()
        except redis.RedisError as error:
            self._report_loss(str(error).rpartition("caused error: ")[2])
        else:
            self._last_loss = ""

    def _report_loss(self, reason: str) -> None:
        if self._last_loss != reason:
            self._last_loss = reason
            log.warning("dropping events of this worker: %s", reason)


class EventChannel(kombu_redis.Channel):
    """Defers what it broadcasts, if it belongs to a worker's event dispatcher."""

    _publisher: _Publisher | None = None

    def _put_fanout(self, exchange: str, message: Any, routing_key: str, **options: Any) -> None:
        if not any(self._is_used_by(each.event_dispatcher, exchange) for each in _consumers):
            super()._put_fanout(exchange, message, routing_key, **options)
            return
        if self._publisher is None:
            pool_options = self.pool_options()
            self._publisher = _Publisher(
                lambda: self.Client(connection_pool=redis.ConnectionPool(**pool_options))
            )
        self._publisher.add(self._get_publish_topic(exchange, routing_key), dumps(message))

    def _is_used_by(self, dispatcher: Any, exchange: str) -> bool:
        is_own = dispatcher is not None and dispatcher.connection is self.connection.client
        return is_own and dispatcher.exchange.name == exchange

    def close(self) -> None:
        if self._publisher is not None:
            self._publisher.stop()
        super().close()


def _note_consumer(sender: Any, **_: object) -> None:
    _consumers.add(sender)


signals.worker_ready.connect(_note_consumer)
