"""Celery's broker and result backend on the connections of `quorate.Redis`.

    broker_transport = "quorate.celery:Transport"
    broker_url = "redis://db1:7001/0;redis://db2:7001/0"
    result_backend = "quorate.celery:Backend+redis://db1:7001/0;redis://db2:7001/0"

Celery imports this module by those names; Quorate itself does not need Celery.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

from collections.abc import Iterable
from typing import Any
from urllib.parse import urlsplit

import redis
from celery.backends import redis as celery_redis
from kombu.transport import redis as kombu_redis
from kombu.utils.url import maybe_sanitize_url, parse_url

from quorate.client.redis_py.blocking import ConnectionPool
from quorate.client.redis_py.blocking_connection import BlockingOnceConnection
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, once_options

__all__ = ["Backend", "Transport"]


def _hosts(urls: Iterable[str]) -> dict[str, str]:
    """Returns the option that names the hosts of all these URLs, if there is one."""
    hosts = [urlsplit(url).netloc.rpartition("@")[2] for url in urls if url]
    return {"host": ",".join(hosts)} if any(hosts) else {}


class _Channel(kombu_redis.Channel):
    connection_class = connection_class_ssl = BlockingOnceConnection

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
            options["password"] = url["password"] or settings.password
        return once_options(redis.SSLConnection if is_tls else redis.Connection, options)


class Transport(kombu_redis.Transport):
    """kombu's transport for Redis. It also takes the transport option `retry_timeout`.

    The first URL gives the login, the database and whether to use TLS.
    """

    Channel = _Channel
    can_parse_url = True  # kombu would drop the scheme, and `rediss://` would not be encrypted

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        # After an outage, kombu would go on to the next URL with its own transport for `redis://`.
        client.cycle = None


class _ResultConsumer(celery_redis.ResultConsumer):
    """Fetches the results that may have been published during a gap of its subscription."""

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

    def _params_from_url(self, url: str, defaults: dict[str, Any]) -> dict[str, Any]:
        urls = url.split(";")
        options: dict[str, Any] = super()._params_from_url(urls[0], defaults)
        return options | _hosts(urls)

    def _get_pool(self, **options: Any) -> ConnectionPool:
        return ConnectionPool(**options)

    def as_uri(self, include_password: bool = False) -> str:  # noqa: FBT001, FBT002
        urls = (self.url or "redis://").split(";")
        return ";".join(urls if include_password else map(maybe_sanitize_url, urls))
