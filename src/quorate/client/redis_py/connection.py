"""What the blocking and the asynchronous connection have in common: everything but the I/O."""

import os
import random
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import redis

from quorate.client.core.cluster_pin import ClusterPin
from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.steps import Steps, Words
from quorate.client.core.pipelines.subscriber import (
    SUBSCRIPTION_COMMANDS,
    MessageGap,
    SubscriberState,
)
from quorate.client.drivers.notices import log
from quorate.client.redis_py.errors import for_redis_py
from quorate.client.redis_py.pools import cluster_of
from quorate.runtime.clock import monotonic_us
from quorate.wire.resp_client import encode_commands

_LINK_OPTIONS: dict[str, Any] = {
    "decode_responses": False,
    "health_check_interval": 0,
    "retry": None,
    "retry_on_timeout": False,
}


class _NoRetry:
    """Keeps redis-py from sending a call again, and from turning errors into `WatchError`."""

    def call_with_retry(self, do: Callable[[], Any], *_: Any, **__: Any) -> Any:
        return do()


class OnceConnection:
    """A connection as pools and clients of redis-py use it.

    Attributes that it lacks, such as `db` and `encoder`, are those of a connection with the same
    options that never connects. They differ between the releases of redis-py.

    Attributes:
        gaps: how often its subscriptions may have missed messages, up to the last one read.
    """

    health_check_interval = 0  # a subscriber checks its node itself

    def __init__(
        self,
        *,
        link_class: type[Any],
        link_timeout: float,
        cluster_pin: ClusterPin,
        retry_timeout: float | str | None,
        **options: Any,
    ) -> None:
        self.gaps = 0
        self._unconnected = link_class(**options)
        self._link_class = link_class
        self._options = options | _LINK_OPTIONS
        timeout_s = min(options.get("socket_timeout") or link_timeout, link_timeout)
        self._options["socket_timeout"] = timeout_s
        self._options.pop("retry_on_error", None)
        # Parsers other than hiredis take `LOADING` from a script for a failure of the link.
        self._options.pop("parser_class", None)
        self._was_disconnected = False
        self._replies: deque[Any] = deque()
        self._subscriptions: SubscriberState | None = None
        self._has_lost_subscriptions = False
        self._cluster = cluster_of(options)
        self._state = ClientState(
            self._cluster,
            None if retry_timeout is None else int(float(retry_timeout) * 1e6),
            random.SystemRandom(),
            cluster_pin,
            reply_timeout_us=int(timeout_s * 1e6),
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_unconnected"), name)

    @property
    def retry(self) -> _NoRetry:
        return _NoRetry()

    @retry.setter
    def retry(self, _: object) -> None:
        """Ignores `set_retry`."""

    def pack_command(self, *arguments: Any) -> list[Words]:
        return self.pack_commands([arguments])

    def pack_commands(self, commands: Iterable[Sequence[Any]]) -> list[Words]:
        """Returns the arguments of each command, for `send_packed_command`."""
        encode = self._unconnected.encoder.encode
        return [
            ((name.encode() if isinstance(name, str) else name).split() or [b""])
            + [bytes(encode(argument)) for argument in arguments]
            for name, *arguments in commands
        ]

    # ------------------------------------------------------------------ calls

    def _begin(self, commands: list[Words], *, is_linked: bool) -> Steps[list[Any]]:
        # Not by `os.register_at_fork`: a server such as uWSGI forks without Python's hooks.
        self._cluster.enter_process(os.getpid())
        # Not in `disconnect`, which another thread may call in the middle of a transaction.
        if self._was_disconnected:
            self._was_disconnected = False
            self._replies.clear()
            self._state.drop_queue()
        return self._state.call(commands, monotonic_us(), is_linked=is_linked)

    def _close_sessions(self) -> bytes:
        """Returns the requests that end the idle sessions of this process, which may exit next."""
        return encode_commands(self._cluster.close_sessions(monotonic_us(), self._state.user))

    def _note_disconnect(self) -> None:
        self._was_disconnected = True
        self._state.cancel(monotonic_us())
        if self._subscriptions is not None:
            self._subscriptions, self._has_lost_subscriptions = None, True

    def _next_reply(self, *, disable_decoding: bool) -> Any:
        if not self._replies:
            raise redis.ConnectionError("no reply is due, or the connection was closed")
        reply = self._replies.popleft()
        if isinstance(reply, Exception):
            raise for_redis_py(reply) if isinstance(reply, ClerkError) else reply
        encoder = self._unconnected.encoder
        if disable_decoding or not encoder.decode_responses:
            return reply
        return _decoded(reply, encoder.decode)

    # ------------------------------------------------------------------ subscriptions

    def _is_for_subscriber(self, commands: list[Words]) -> bool:
        if len(commands) != 1:
            return False
        name = commands[0][0].upper()
        return name in SUBSCRIPTION_COMMANDS or (name == b"PING" and bool(self._subscriptions))

    def _add_received(self, item: Any) -> None:
        """Adds an item of the subscriber to the replies.

        A gap becomes a confirmation of each subscription. Programs know these from redis-py's own
        reconnections, while a message of a new type could break them.
        """
        subscriptions = self._subscriptions
        if item is None or subscriptions is None:
            return
        if not isinstance(item, MessageGap):
            self._replies.append(item)
            return
        self.gaps += 1
        log.warning("a subscription may have missed messages: %s", item.reason)
        self._replies += subscriptions.confirmations()

    def _take_connect_callbacks(self) -> list[Callable[[Any], Any]]:
        """Returns the functions that subscribe again, once after a `disconnect` of a subscriber."""
        if not self._has_lost_subscriptions:
            return []
        self._has_lost_subscriptions = False
        found = [callback for each in self._connect_callbacks if (callback := each())]
        self.gaps = self.gaps + 1 if found else 0  # without a callback, its `PubSub` was closed
        return found

    def _push_handler(self) -> Callable[[Any], Any] | None:
        """Returns the function by which a program changes or drops the messages of RESP3."""
        if str(self.protocol) != "3":
            return None
        return getattr(self._parser, "pubsub_push_handler_func", None) or getattr(
            self._parser, "push_handler_func", None
        )


def _decoded(reply: Any, decode: Callable[[Any], Any]) -> Any:
    if isinstance(reply, list | set):
        return type(reply)(_decoded(each, decode) for each in reply)
    if isinstance(reply, dict):
        return {decode(key): _decoded(value, decode) for key, value in reply.items()}
    return decode(reply)
