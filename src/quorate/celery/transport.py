"""Celery's broker transport: kombu's Redis transport, with automatic failover between nodes.

kombu, Celery's messaging library, expects a connection to fail at once, and retries the call.
Quorate's connections fail only after `retry_timeout`, and say whether the call may have been
executed. So in an outage that outlasts that timeout:

- Sending a task waits for `retry_timeout` once, not once for each of kombu's retries.
- A task that may be in a queue is not sent again.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import weakref
from contextlib import suppress
from typing import Any
from urllib.parse import quote, unquote, urlsplit

import redis
from celery import current_app, signals
from celery.app.task import Context
from celery.exceptions import Reject
from kombu.exceptions import OperationalError
from kombu.transport import redis as kombu_redis
from kombu.utils.json import dumps
from kombu.utils.url import url_to_parts

from quorate.celery import urls
from quorate.celery.consuming import ConsumingChannel
from quorate.celery.events import EventChannel
from quorate.celery.options import outage_options, this_process
from quorate.celery.reserve import is_sending_follow_up, unwrap_oom
from quorate.celery.shared import log
from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.redis_py.blocking_connection import BlockingOnceConnection
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, once_options
from quorate_kombu import TRANSPORT_NAME

_RECONNECT_TIMEOUT_S = 1.0
"""Limits each of kombu's attempts to reconnect. On a slow network link, set `socket_timeout`."""
_PUSH_RETRY = """#!lua flags=allow-oom
redis.call('LPUSH', KEYS[1], ARGV[1])"""
# The key never exists. Deleting it gives all follow-ups one account, apart from that of retries.
_USE_ACCOUNT = """#!lua flags=allow-oom
redis.call('DEL', KEYS[1])"""

_connected_before: weakref.WeakSet[Any] = weakref.WeakSet()
"""kombu's connections, which get a new transport after an error."""


class _Channel(ConsumingChannel, EventChannel):
    connection_class = connection_class_ssl = BlockingOnceConnection
    _pushes = 0
    _pooled_client: Any = None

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
        try:
            super()._put(queue, message, **options)
        except redis.exceptions.OutOfMemoryError:
            key = self._q_for_pri(queue, self._get_message_priority(message))
            if this_process.is_worker and message["headers"].get("retries"):
                # A retry replaces the running task, so it may use the reserve of a full cluster.
                with self.conn_or_acquire() as client:
                    client.register_script(_PUSH_RETRY)([key], [dumps(message)])
            elif is_sending_follow_up():
                self._put_follow_up(key, message)
            else:
                raise
        self._pushes += 1

    def _put_follow_up(self, key: str, message: Any) -> None:
        """Pushes a task into the reserve, or lets it fail as if it had run."""
        account = f"{self.global_keyprefix or ''}{self.unacked_key}_follow_ups"
        try:
            with self.conn_or_acquire() as client, unwrap_oom():
                transaction = client.pipeline().eval(_USE_ACCOUNT, 1, account)
                transaction.lpush(key, dumps(message)).execute()
        except redis.exceptions.OutOfMemoryError:
            unsent = self.Message(message, channel=self, accept=[message["content-type"]])
            body = unsent.decode()  # in Celery's first protocol, it contains the headers
            request = Context(body if isinstance(body, dict) else unsent.headers | body[2])
            request.delivery_info = unsent.delivery_info
            log.error("the cluster is full, so task %s fails without running", request.id)
            error = OperationalError("the task does not fit into its queue: raise maxmemory")
            current_app.backend.mark_as_failure(request.id, error, request=request)

    def _create_client(self, asynchronous: bool = False) -> Any:  # noqa: FBT001, FBT002
        """Reuses the client of the current pool. kombu would build one for each command."""
        if asynchronous:
            return super()._create_client(asynchronous)
        if getattr(self._pooled_client, "connection_pool", None) is not self.pool:
            self._pooled_client = super()._create_client()
        return self._pooled_client

    def _get_pool(self, asynchronous: bool = False) -> Any:  # noqa: FBT001, FBT002
        may_fail = this_process.is_starting_worker or not this_process.is_worker
        if may_fail and self.connection.is_reconnecting:
            timeout_s = self.socket_timeout or _RECONNECT_TIMEOUT_S
            self._check_cluster(retry_timeout=_RECONNECT_TIMEOUT_S, socket_timeout=timeout_s)
        elif this_process.is_starting_worker:
            self._check_cluster()
        return super()._get_pool(asynchronous)

    def _check_cluster(self, **timeouts_s: float) -> None:
        """Raises a connection error during an outage, unless the application wants to wait."""
        options = self._configured_options()
        if options["retry_timeout"] is not None:
            pool = redis.ConnectionPool(**dict(options, **timeouts_s))
            try:
                with suppress(redis.ResponseError):  # a node answers `PING` without a majority
                    self.Client(connection_pool=pool).exists(self.unacked_key)
            finally:
                pool.disconnect()

    def _connparams(self, asynchronous: bool = False) -> dict[str, Any]:  # noqa: FBT001, FBT002
        return self._configured_options(asynchronous=asynchronous) | outage_options()

    def _configured_options(self, *, asynchronous: bool = False) -> dict[str, Any]:
        settings = self.connection.client
        options = super()._connparams(asynchronous) | urls.host_options(settings.alt)
        options["retry_timeout"] = settings.transport_options.get("retry_timeout", RETRY_TIMEOUT_S)
        is_tls = bool(settings.ssl)
        if "://" in (settings.hostname or ""):
            url, tls = url_to_parts(settings.hostname), urls.tls_options(settings.hostname)
            is_tls |= url.scheme == "rediss" or bool(tls)
            options |= tls
            options["db"] = self._prepare_virtual_host(url.path or settings.virtual_host)
            options["username"] = url.username or settings.userid
            options["password"] = settings.password
        return once_options(redis.SSLConnection if is_tls else redis.Connection, options)


class Transport(kombu_redis.Transport):
    """kombu's transport for Redis. It also takes the transport option `retry_timeout`.

    The first URL gives the login and the database. Its query overrides the transport options.
    """

    Channel = _Channel
    can_parse_url = True  # kombu would drop the scheme, and `rediss://` would not be encrypted
    is_reconnecting = False

    def __init__(self, client: Any, **options: Any) -> None:
        # After an outage, kombu would go on to the next URL with its own transport for `redis://`.
        client.cycle = None
        if "://" in (client.hostname or ""):
            _read_urls(client)
        super().__init__(client, **options)
        # By now, this option is the length of a wait. kombu would also sleep after each empty turn.
        self.polling_interval = None

    def establish_connection(self) -> Any:
        self.is_reconnecting = self.client in _connected_before
        _connected_before.add(self.client)
        try:
            return super().establish_connection()
        finally:
            self.is_reconnecting = False

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> Any:  # noqa: FBT001, FBT002
        """Returns the URL to display, or with `include_password` the first node's plain URL.

        Flower passes the latter to its own Redis client, and rejects any other scheme.
        """
        if uri and self.client.password:
            uri = urls.with_password(uri, quote(self.client.password, safe=""))
        if self.client.uri_prefix and not include_password:
            uri = urls.selecting_url([uri, *self.client.alt[1:]])
        return uri if include_password or not uri else urls.hide_passwords(uri, mask)


def _read_urls(client: Any) -> None:
    """Rewrites the settings of kombu's connection into a form that its copies read the same way."""
    given = [client.hostname, *client.alt]
    if client.transport_cls == TRANSPORT_NAME:
        urls.check_nothing_is_ignored(given)
    nodes = urls.node_urls(given)
    client.transport_options = client.transport_options | urls.timeout_options(nodes[0])
    # Celery's reports show every field but `password`.
    if password := urlsplit(nodes[0]).password:
        client.password = unquote(password)
    client.alt = [urls.with_password(url) for url in nodes]
    client.hostname = client.alt[0]


def _requeue_unsent_retry(task: Any, retval: object = None, **_: object) -> None:
    """Keeps a task whose retry could not be sent, or stores its failure. Celery would drop it."""
    if isinstance(retval, Reject):
        reasons = (retval.reason, getattr(retval.reason, "__cause__", None))  # kombu may wrap it
        is_unsent = isinstance(retval.reason, OperationalError | RuntimeError)
        if any(isinstance(each, redis.exceptions.OutOfMemoryError) for each in reasons):
            retval.requeue = True  # without `acks_late`, this only keeps Celery from failing it too
            if task.acks_late:
                log.warning("no room for a retry, so its task runs again at once: raise maxmemory")
            else:
                task.backend.mark_as_failure(task.request.id, retval.reason, request=task.request)
        elif is_unsent and any(isinstance(each, redis.ConnectionError) for each in reasons):
            retval.requeue = True  # Celery's own result backend does not wait for the cluster


signals.task_postrun.connect(_requeue_unsent_retry)
