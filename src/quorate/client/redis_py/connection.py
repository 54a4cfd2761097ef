"""`OnceConnection`, the base of the connection classes that Quorate puts into redis-py's pools.

It adapts redis-py's connection interface to `core.pipelines`, by translating options, commands,
replies and errors. The subclasses in `blocking_connection` and `async_connection` add the I/O.
"""

import random
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

import redis
from redis._parsers.encoders import Encoder

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.interface import CoreDriver
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.errors import ClerkError, NotExecutedError, TlsError
from quorate.client.core.pipelines.caller import RedisCaller, SharedLinks
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriber import (
    MessageGap,
    SubscriberCore,
)
from quorate.client.core.pipelines.subscriptions import SUBSCRIPTION_COMMANDS
from quorate.client.core.pipelines.waiting import slice_for
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.dialer import Dialer
from quorate.client.drivers.notices import log
from quorate.client.redis_py.dialer import RedisPyDialer, login_of
from quorate.client.redis_py.errors import RedisLateReplyError, for_redis_py, parse_error
from quorate.client.redis_py.pools import cluster_of, with_library
from quorate.protocol.late_replies import LATE
from quorate.protocol.replies import ErrorReply
from quorate.runtime.clock import monotonic_us

MIN_PAUSE_US = 5_000
MAX_PAUSE_US = 250_000
"""The bounds of the backoff between connection attempts."""

_HANDSHAKE_OPTIONS = ("client_name", "db", "password", "protocol", "username")
"""The handshake options. With a `redis_connect_func`, the dialer applies them, so they are not
reflected in the profile.
"""
_DIALED_WITH = ("ssl", "socket", "credential_provider", "redis_connect_func", *_HANDSHAKE_OPTIONS)
"""Connections share links only if their options with these prefixes are equal."""
_COPIED = ("host", "port", "db", "pid", "re_auth", "should_reconnect")
"""The attributes that redis-py reads at each call."""
_dialers: weakref.WeakValueDictionary[object, RedisPyDialer] = weakref.WeakValueDictionary()
_shared_links = weakref.WeakValueDictionary[object, "SharedLinks[Any]"]()


class _NoRetry:
    """Keeps redis-py from sending a call again, and from turning errors into `WatchError`."""

    def call_with_retry(self, do: Callable[[], Any], *_: Any, **__: Any) -> Any:
        return do()


_NO_RETRY = _NoRetry()
type _DriverClass[LinkDriver: CoreDriver[CommandLink]] = Callable[
    [Callable[[], CommandLink], Dialer, KnownCluster], LinkDriver
]


class OnceConnection[LinkDriver: CoreDriver[CommandLink]]:
    """A connection with the interface that redis-py's pools and clients expect.

    Attributes that this class does not define, such as `db` and `encoder`, differ between redis-py
    releases. They come from a plain redis-py connection that has the same options but never
    connects.

    Args:
        scope: connections share links only if their scopes are equal.

    Attributes:
        gaps: how many times the subscriptions may have missed messages, up to the last message that
            was read.
    """

    health_check_interval = 0  # a subscriber checks its node itself

    def __init__(
        self,
        driver_class: _DriverClass[LinkDriver],
        scope: object,
        /,
        *,
        link_class: type[Any],
        link_timeout: float,
        cluster_pin: ClusterPin,
        retry_timeout: float | str | None,
        **options: Any,
    ) -> None:
        self.gaps = 0
        options = with_library(options)
        self._unconnected = plain = link_class(**options)
        _forward(plain.__class__, tuple(vars(plain)))
        for name in _COPIED:
            if hasattr(plain, name) and not hasattr(type(self), name):
                setattr(self, name, getattr(plain, name))
        self._was_disconnected = False
        self._replies: deque[Any] = deque()
        self._subscriptions: SubscriberCore | None = None
        self._has_lost_subscriptions = False
        timeout_s = min(options.get("socket_timeout") or link_timeout, link_timeout)
        settings = _settings_for(timeout_s, options.get("socket_connect_timeout") or timeout_s)
        profile = _profile_of(plain)
        self.route = Route(cluster_of(options), cluster_pin, settings, profile, follows_leader=True)
        timeout_us = None if retry_timeout is None else int(float(retry_timeout) * 1e6)
        slice_us = slice_for(settings, hedges=self.route.hedges)
        self._state = ClientState(self.route.profile, timeout_us, slice_us=slice_us)
        # The pin identifies the pool, unless the application copied its options into another pool.
        dialed_with = repr([each for each in options.items() if each[0].startswith(_DIALED_WITH)])
        key = (cluster_pin, self.route.cluster, link_class, dialed_with, scope)
        dialer = RedisPyDialer(link_class, options, settings.connect_timeout_us)
        self.dialer = _dialers.setdefault(key, dialer)
        links = SharedLinks(partial(_new_link, driver_class, self.route, self.dialer))
        self._caller: RedisCaller[LinkDriver] = RedisCaller(
            self._state,
            _shared_links.setdefault(key, links),
            logs_in=bool(self.route.profile.login or plain.credential_provider),
        )

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any: ...

    @property
    def retry(self) -> _NoRetry:
        return _NO_RETRY

    @retry.setter
    def retry(self, _: object) -> None:
        """Ignores `set_retry`."""

    def pack_command(self, name: str | bytes, *arguments: Any) -> list[Words]:
        encoder = self._unconnected.encoder
        words = (name.encode() if isinstance(name, str) else name).split() or [b""]
        for argument in arguments:
            kind = type(argument)
            if kind is bytes:
                words.append(argument)
            elif kind is str and type(encoder) is Encoder:
                words.append(argument.encode(encoder.encoding, encoder.encoding_errors))
            elif kind is int and type(encoder) is Encoder:
                words.append(b"%d" % argument)
            else:
                words.append(bytes(encoder.encode(argument)))
        return [words]

    def pack_commands(self, commands: Iterable[Sequence[Any]]) -> list[Words]:
        """Returns the arguments of each command, for `send_packed_command`."""
        return [self.pack_command(*command)[0] for command in commands]

    # ------------------------------------------------------------------ calls

    def _begin_call(self) -> None:
        # This is not done in `disconnect`, which another thread may call during a transaction.
        if self._was_disconnected:
            self._was_disconnected = False
            self._replies.clear()
            self._state.drop_queue()

    def _add_replies(self, commands: list[Words], replies: list[Any]) -> None:
        if type(last := replies[-1] if replies else None) is list and commands[-1] == [b"EXEC"]:
            # The `EXEC` reply may include errors from node-level commands, which were sent
            # separately.
            last[:] = [
                parse_error(str(each)) if type(each) is ErrorReply else each for each in last
            ]
        self._replies += replies

    def _note_disconnect(self) -> None:
        self._was_disconnected = True
        self._caller.cancel(monotonic_us())
        if self._subscriptions is not None:
            self._subscriptions, self._has_lost_subscriptions = None, True

    def error_for(self, error: ClerkError) -> Exception:
        is_from_dialer = isinstance(error, TlsError)
        return (is_from_dialer and self.dialer.program_error) or for_redis_py(error)

    def _next_reply(self, *, disable_decoding: bool) -> Any:
        if not self._replies:
            raise redis.ConnectionError("no reply is due, or the connection was closed")
        reply = self._replies.popleft()
        if type(reply) is ErrorReply:
            raise RedisLateReplyError(LATE.text) if reply is LATE else parse_error(str(reply))
        if isinstance(reply, Exception):
            raise self.error_for(reply) if isinstance(reply, ClerkError) else reply
        encoder = self._unconnected.encoder
        if disable_decoding or not encoder.decode_responses:
            return reply
        return _decoded(reply, encoder.decode)

    # ------------------------------------------------------------------ subscriptions

    def _new_subscriptions(self) -> SubscriberCore:
        sender = self._state.sender
        route = self.route._replace(profile=sender.profile)
        self._subscriptions = SubscriberCore(route, random.SystemRandom(), sender.timeout_us)
        return self._subscriptions

    def _is_for_subscriber(self, commands: list[Words]) -> bool:
        if len(commands) != 1:
            return False
        name = commands[0][0].upper()
        return name in SUBSCRIPTION_COMMANDS or (name == b"PING" and bool(self._subscriptions))

    def _add_received(self, item: Any) -> None:
        """Adds an item from the subscriber to the replies.

        A gap is reported as a new confirmation of each subscription. Applications already see those
        when redis-py reconnects, whereas a new message type could break them.
        """
        subscriptions = self._subscriptions
        if item is None or subscriptions is None:
            return
        if type(item) is NotExecutedError:  # redis-py would disconnect, and so lose the position
            log.warning("a subscription waits for the end of an outage: %s", item)
            return
        if not isinstance(item, MessageGap):
            self._replies.append(item)
            return
        self.gaps += 1
        log.warning("a subscription may have missed messages: %s", item.reason)
        self._replies += subscriptions.confirmations()

    def _take_connect_callbacks(self) -> list[Callable[[Any], Any]]:
        """Returns the callbacks that resubscribe, only once after a subscriber's `disconnect`."""
        if not self._has_lost_subscriptions:
            return []
        self._has_lost_subscriptions = False
        found = [callback for each in self._connect_callbacks if (callback := each())]
        self.gaps = self.gaps + 1 if found else 0  # without a callback, its `PubSub` was closed
        return found

    def _push_handler(self) -> Callable[[Any], Any] | None:
        """Returns the application's handler for modifying or dropping RESP3 messages, if any."""
        if str(self.protocol) != "3":
            return None
        return getattr(self._parser, "pubsub_push_handler_func", None) or getattr(
            self._parser, "push_handler_func", None
        )


class _Forwarded:
    """Forwards one attribute to the plain connection.

    Defining `__getattr__` instead would slow down access to all other attributes.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, connection: Any, _: object = None) -> Any:
        return self if connection is None else getattr(connection._unconnected, self._name)  # noqa: SLF001


@lru_cache
def _forward(plain_class: Any, attributes: tuple[str, ...]) -> None:
    for name in {*dir(plain_class), *attributes} - {*dir(OnceConnection), *_COPIED}:
        if not name.startswith(("__", "_abc_")):
            setattr(OnceConnection, name, _Forwarded(name))


@lru_cache
def _settings_for(reply_timeout_s: float, connect_timeout_s: float) -> ClerkSettings:
    return ClerkSettings(
        reply_timeout_us=int(reply_timeout_s * 1e6),
        connect_timeout_us=int(connect_timeout_s * 1e6),
        backoff_min_us=MIN_PAUSE_US,
        backoff_max_us=MAX_PAUSE_US,
    )


def _profile_of(plain: Any) -> Profile:
    """Returns the initial state of a plain redis-py connection, as a profile."""
    if plain.redis_connect_func is not None:  # that function replaces redis-py's handshake
        return Profile()
    credentials = [plain.username, plain.password or ""] if plain.username else [plain.password]
    if (driver := getattr(plain, "driver_info", None)) is not None:
        library = driver.formatted_name, driver.lib_version
    else:
        library = getattr(plain, "lib_name", ""), getattr(plain, "lib_version", "")
    return Profile(
        login_of(plain, *credentials) if any(credentials) else (),
        int(plain.db or 0),
        int(plain.protocol or 2),
        bytes(plain.encoder.encode(plain.client_name or "")),
        tuple(str(each or "").encode() for each in library),
    )


def _new_link[LinkDriver: CoreDriver[CommandLink]](
    driver_class: _DriverClass[LinkDriver], route: Route, dialer: Dialer, profile: Profile
) -> LinkDriver:
    new_core = partial(CommandLink, route._replace(profile=profile), random.SystemRandom())
    return driver_class(new_core, dialer, route.cluster)


def _decoded(reply: Any, decode: Callable[[Any], Any]) -> Any:
    if isinstance(reply, list | set):
        return type(reply)(_decoded(each, decode) for each in reply)
    if isinstance(reply, dict):
        return {decode(key): _decoded(value, decode) for key, value in reply.items()}
    return decode(reply)
