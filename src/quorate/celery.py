"""Celery's broker and result backend on the connections of `quorate.Redis`.

    broker_transport = "quorate.celery:Transport"
    broker_url = "redis://db1:7001/0;redis://db2:7001/0"
    result_backend = "quorate.celery:Backend+redis://db1:7001/0;redis://db2:7001/0"

Celery imports this module by those names; Quorate itself does not need Celery.

Celery expects a connection to fail at once, and repeats the call. These connections fail only after
`retry_timeout`, and say whether the call may have been executed. So in a longer outage:

- Sending a task waits for `retry_timeout` once, not once for each of Celery's retries.
- A task that may be in a queue is not sent again.
- A worker keeps a task that it has taken until the cluster has recorded it.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import weakref
from collections.abc import Iterable
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from typing import Any
from urllib.parse import quote, unquote, urlsplit

import redis
from celery.app import utils as celery_reports
from celery.app.defaults import DEFAULTS
from celery.backends import redis as celery_redis
from kombu.exceptions import OperationalError
from kombu.transport import redis as kombu_redis
from kombu.utils.url import maybe_sanitize_url, parse_url

from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.redis_py.blocking import ConnectionPool
from quorate.client.redis_py.blocking_connection import BlockingOnceConnection
from quorate.client.redis_py.errors import RedisNotExecutedError
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, once_options

__all__ = ["Backend", "Transport"]

_RECONNECT_TIMEOUT_S = 1.0
"""For each attempt of kombu to connect again. On a slower line, set `socket_timeout`."""
_BACKEND_PREFIX = f"{__name__}:Backend+"

_connected_before: weakref.WeakSet[Any] = weakref.WeakSet()
"""kombu's connections, which get a new transport after an error."""
_is_sending_task = ContextVar("is_sending_task", default=False)


# ---------------------------------------------------------------------- the broker


class _QoS(kombu_redis.QoS):
    def append(self, message: Any, delivery_tag: str) -> None:
        """Records a task of which this worker has the only copy. A repetition does no harm."""
        while True:
            with suppress(RedisNotExecutedError, OutcomeUnknownError):
                super().append(message, delivery_tag)
                return


class _Channel(kombu_redis.Channel):
    QoS = _QoS
    connection_class = connection_class_ssl = BlockingOnceConnection
    _pushes = 0

    def basic_publish(self, *arguments: Any, **options: Any) -> Any:
        if self.connection is None:  # kombu has connected again while it declared the queue
            raise redis.ConnectionError("the channel is closed")
        pushes = self._pushes  # an exchange may have several queues
        try:
            return super().basic_publish(*arguments, **options)
        except redis.ConnectionError as error:
            if isinstance(error, OutcomeUnknownError) or self._pushes != pushes:
                # kombu raises this class after its last retry, and does not retry it.
                raise OperationalError(f"the message may have been sent: {error}") from error
            raise

    def _put(self, queue: str, message: Any, **options: Any) -> None:
        super()._put(queue, message, **options)
        self._pushes += 1

    def _get_pool(self, asynchronous: bool = False) -> Any:  # noqa: FBT001, FBT002
        if self.connection.is_reconnecting:
            self._check_cluster()
        return super()._get_pool(asynchronous)

    def _check_cluster(self) -> None:
        """Raises a connection error soon if the outage goes on."""
        options = self._connparams()
        if options["retry_timeout"] is not None:
            options["retry_timeout"] = _RECONNECT_TIMEOUT_S
            options["socket_timeout"] = self.socket_timeout or _RECONNECT_TIMEOUT_S
            pool = redis.ConnectionPool(**options)
            try:
                with suppress(redis.ResponseError):  # a node answers `PING` without a majority
                    self.Client(connection_pool=pool).exists(self.unacked_key)
            finally:
                pool.disconnect()

    def _connparams(self, asynchronous: bool = False) -> dict[str, Any]:  # noqa: FBT001, FBT002
        settings = self.connection.client
        options = super()._connparams(asynchronous) | _hosts(settings.alt or [settings.hostname])
        options["retry_timeout"] = settings.transport_options.get("retry_timeout", RETRY_TIMEOUT_S)
        is_tls = bool(settings.ssl)
        if "://" in (settings.hostname or ""):
            url = parse_url(settings.hostname)
            is_tls |= url["transport"] == "rediss" or "ssl" in url
            options |= url.get("ssl", {})
            options["db"] = self._prepare_virtual_host(url["virtual_host"] or settings.virtual_host)
            options["username"] = url["userid"] or settings.userid
            options["password"] = settings.password
        return once_options(redis.SSLConnection if is_tls else redis.Connection, options)


class Transport(kombu_redis.Transport):
    """kombu's transport for Redis. It also takes the transport option `retry_timeout`.

    The first URL gives the login, the database and whether to use TLS.
    """

    Channel = _Channel
    can_parse_url = True  # kombu would drop the scheme, and `rediss://` would not be encrypted
    is_reconnecting = False

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        # After an outage, kombu would go on to the next URL with its own transport for `redis://`.
        client.cycle = None
        # Celery's reports show every field but `password`.
        if password := urlsplit(client.hostname or "").password:
            client.hostname, client.password = _with_password(client.hostname), unquote(password)
        client.alt = [_with_password(url) for url in client.alt]

    def establish_connection(self) -> Any:
        self.is_reconnecting = self.client in _connected_before
        _connected_before.add(self.client)
        try:
            return super().establish_connection()
        finally:
            self.is_reconnecting = False

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> Any:  # noqa: FBT001, FBT002
        if uri and self.client.password:
            uri = _with_password(uri, quote(self.client.password, safe=""))
        return uri if include_password else maybe_sanitize_url(uri, mask)


# ---------------------------------------------------------------------- results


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

    def _params_from_url(self, url: str, defaults: dict[str, Any]) -> dict[str, Any]:
        urls = url.split(";")
        options: dict[str, Any] = super()._params_from_url(urls[0], defaults)
        return options | _hosts(urls)

    def _get_pool(self, **options: Any) -> ConnectionPool:
        if options.get("socket_timeout") == DEFAULTS["redis_socket_timeout"]:
            del options["socket_timeout"]  # frozen nodes would hold a call for two minutes
        return ConnectionPool(**options)

    def as_uri(self, include_password: bool = False) -> str:  # noqa: FBT001, FBT002
        urls = (self.url or "redis://").split(";")
        return ";".join(urls if include_password else map(maybe_sanitize_url, urls))


# ---------------------------------------------------------------------- URLs


def _hosts(urls: Iterable[str]) -> dict[str, str]:
    """Returns the option that names the hosts of all these URLs, if there is one."""
    hosts = [urlsplit(url).netloc.rpartition("@")[2] for url in urls if url]
    return {"host": ",".join(hosts)} if any(hosts) else {}


def _with_password(url: str, password: str = "") -> str:
    """Returns the URL with another password, or without one."""
    authority = urlsplit(url).netloc
    login, _, host = authority.rpartition("@")
    login = login.partition(":")[0] + (f":{password}" if password else "")
    return url.replace(f"//{authority}", f"//{login}@{host}" if login else f"//{host}", 1)


def _sanitize_setting(url: Any, mask: str = "**") -> Any:
    """Like `maybe_sanitize_url`, which misses passwords after a class name or a first URL."""
    if not isinstance(url, str) or not url.startswith(_BACKEND_PREFIX):
        return maybe_sanitize_url(url, mask)
    urls = url.removeprefix(_BACKEND_PREFIX).split(";")
    return _BACKEND_PREFIX + ";".join(maybe_sanitize_url(each, mask) for each in urls)


# `inspect conf` and `report` do not ask the backend. From 5.7 on, Celery finds these passwords.
if hasattr(celery_reports, "maybe_sanitize_url"):
    celery_reports.maybe_sanitize_url = _sanitize_setting
