"""Celery's result backend for Redis, on connections that move to another node by themselves."""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any

import redis
from celery import states
from celery.app import utils as celery_reports
from celery.app.defaults import DEFAULTS
from celery.backends import redis as celery_redis
from kombu.utils.url import maybe_sanitize_url

from quorate.celery.options import host_options, outage_options, this_process
from quorate.celery.unacked import log
from quorate.client.redis_py.blocking import ConnectionPool

_BACKEND_PREFIX = "quorate.celery:Backend+"

_is_sending_task = ContextVar("is_sending_task", default=False)


class _ResultConsumer(celery_redis.ResultConsumer):
    """Fetches the results that may have been published during a gap of its subscription."""

    def reconnect_on_error(self) -> Any:
        return nullcontext() if _is_sending_task.get() else super().reconnect_on_error()

    def drain_events(self, timeout: float | None = None) -> None:
        super().drain_events(timeout)
        connection: Any = getattr(self._pubsub, "connection", None)
        if gaps := getattr(connection, "gaps", 0):
            with self.reconnect_on_error():
                keys = list(self.subscribed_to)
                for result in filter(None, self.backend.client.mget(keys) if keys else ()):
                    self.on_state_change(self._decode_result(result), None)
            connection.gaps = max(0, connection.gaps - gaps)


class Backend(celery_redis.RedisBackend):
    """Celery's result backend for Redis. The first URL gives the login and the database."""

    ResultConsumer = _ResultConsumer

    def on_task_call(self, producer: Any, task_id: str) -> None:
        """Subscribes to the result before the task is sent, without Celery's twenty retries."""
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

    def _get_pool(self, **options: Any) -> ConnectionPool:
        if options.get("socket_timeout") == DEFAULTS["redis_socket_timeout"]:
            del options["socket_timeout"]  # frozen nodes would hold a call for two minutes
        return ConnectionPool(**options | outage_options())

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


def _sanitize_setting(url: Any, mask: str = "**") -> Any:
    """Like `maybe_sanitize_url`, which misses passwords after a class name or a first URL."""
    if not isinstance(url, str) or not url.startswith(_BACKEND_PREFIX):
        return maybe_sanitize_url(url, mask)
    urls = url.removeprefix(_BACKEND_PREFIX).split(";")
    return _BACKEND_PREFIX + ";".join(maybe_sanitize_url(each, mask) for each in urls)


# `inspect conf` and `report` do not ask the backend. From 5.7 on, Celery finds these passwords.
if hasattr(celery_reports, "maybe_sanitize_url"):
    celery_reports.maybe_sanitize_url = _sanitize_setting
