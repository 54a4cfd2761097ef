"""Celery's result backend for Redis, on connections that move to another node by themselves.

Celery makes a backend for each thread or greenlet, which may live for only one task or web request,
and never closes it. So all backends share their connections for commands. A greenlet's backend
subscribes only while somebody waits for a result. A thread's backend subscribes before it sends a
task, so that `on_message` gets every state.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any

import redis
from celery import states
from celery.app.defaults import DEFAULTS
from celery.backends import redis as celery_redis
from celery.backends.asynchronous import Drainer, greenletDrainer
from kombu.utils.url import maybe_sanitize_url

from quorate.celery.options import outage_options, this_process
from quorate.celery.unacked import log
from quorate.celery.urls import host_options
from quorate.client.redis_py.blocking import ConnectionPool

_is_sending_task = ContextVar("is_sending_task", default=False)
_clients = weakref.WeakKeyDictionary[Any, dict[object, redis.Redis]]()
"""The clients of each Celery app, by their options."""


class _SharedClient(redis.Redis):
    def pubsub(self, **options: Any) -> Any:
        """Uses a pool of its own, because its finalizer could deadlock on a shared pool's lock."""
        shared = self.connection_pool
        pool = ConnectionPool(shared.connection_class, **shared.connection_kwargs)
        return redis.client.PubSub(pool, **options)


class _GreenDrainer(Drainer):
    """Reads results in a greenlet until none is awaited. Celery's greenlet would never exit."""

    _drained: Future[None] | None = None
    """The outcome of the greenlet's current read, if the greenlet is running."""

    def start(self) -> None:
        if self._drained is None and self.result_consumer.subscribed_to:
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
            self._drained = Future() if self.result_consumer.subscribed_to else None
            drained.set_result(None)
        self.result_consumer.close_subscription()


class _ResultConsumer(celery_redis.ResultConsumer):
    """Fetches the results that may have been published before its subscription or during a gap."""

    _pubsub: Any
    drainer: Any

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._unfetched: set[bytes] = set()  # results that may be older than their subscription
        is_main = threading.get_ident() == threading.main_thread().ident
        is_green = isinstance(self.drainer, greenletDrainer)
        self.subscribes_late = is_green and not (is_main or self.backend.thread_safe)
        if self.subscribes_late:
            self.drainer = _GreenDrainer(self)

    def consume_from(self, task_id: str) -> None:
        super().consume_from(task_id)
        if self.subscribes_late:
            self._unfetched.add(self._get_key_for_task(task_id))
            self.drainer.start()

    def cancel_for(self, task_id: str) -> None:
        self._unfetched.discard(self._get_key_for_task(task_id))
        super().cancel_for(task_id)

    def close_subscription(self) -> None:
        pubsub, self._pubsub = self._pubsub, None
        if pubsub is not None:
            pubsub.close()

    def reconnect_on_error(self) -> Any:
        return nullcontext() if _is_sending_task.get() else super().reconnect_on_error()

    def drain_events(self, timeout: float | None = None) -> None:
        super().drain_events(timeout)
        connection: Any = getattr(self._pubsub, "connection", None)
        gaps = getattr(connection, "gaps", 0)
        if keys := list(self.subscribed_to if gaps else self._unfetched):
            with self.reconnect_on_error():
                for result in filter(None, self.backend.client.mget(keys)):
                    self.on_state_change(self._decode_result(result), None)
            self._unfetched.difference_update(keys)
        if gaps:
            connection.gaps = max(0, connection.gaps - gaps)


class Backend(celery_redis.RedisBackend):
    """Celery's result backend for Redis. The first URL gives the login and the database."""

    ResultConsumer = _ResultConsumer

    def on_task_call(self, producer: Any, task_id: str) -> None:
        """Subscribes to the result before the task is sent, without Celery's twenty retries."""
        if self.result_consumer.subscribes_late:
            return
        token = _is_sending_task.set(True)
        try:
            super().on_task_call(producer, task_id)
        except redis.ConnectionError:
            self.result_consumer.subscribed_to.discard(self.get_key_for_task(task_id))
            raise
        finally:
            _is_sending_task.reset(token)

    def store_result(
        self, task_id: str, result: Any, state: str, *others: Any, **options: Any
    ) -> Any:
        with _unless_full(task_id) if state in (states.STARTED, states.RETRY) else nullcontext():
            return super().store_result(task_id, result, state, *others, **options)
        return result

    def mark_as_failure(self, task_id: str, *arguments: Any, **options: Any) -> None:
        with _unless_full(task_id):
            super().mark_as_failure(task_id, *arguments, **options)

    def mark_as_revoked(self, task_id: str, *arguments: Any, **options: Any) -> None:
        with _unless_full(task_id):
            super().mark_as_revoked(task_id, *arguments, **options)

    def _params_from_url(self, url: str, defaults: dict[str, Any]) -> dict[str, Any]:
        urls = url.split(";")
        options: dict[str, Any] = super()._params_from_url(urls[0], defaults)
        return options | host_options(urls)

    def _create_client(self, **options: Any) -> redis.Redis:
        if options.get("socket_timeout") == DEFAULTS["redis_socket_timeout"]:
            del options["socket_timeout"]  # frozen nodes would hold a call for two minutes
        options |= outage_options() | {"max_connections": 2**31}  # one for each waiting thread
        # Other values, such as a credential provider, are new objects for each backend.
        plain = [each for each in options.items() if isinstance(each[1], str | float | int | None)]
        clients, key = _clients.setdefault(self.app, {}), (self.url, *plain)
        if key not in clients:
            clients[key] = _SharedClient(connection_pool=ConnectionPool(**options))
        return clients[key]

    def as_uri(self, include_password: bool = False) -> str:  # noqa: FBT001, FBT002
        urls = (self.url or "redis://").split(";")
        return ";".join(urls if include_password else map(maybe_sanitize_url, urls))


@contextmanager
def _unless_full(task_id: str) -> Iterator[None]:
    """Logs `OOM` in a worker. After an exception, Celery would drop the task or never settle it."""
    try:
        yield
    except redis.exceptions.OutOfMemoryError as error:
        if not this_process.is_worker:
            raise
        log.warning("cannot store the state of task %s: %s", task_id, error)
