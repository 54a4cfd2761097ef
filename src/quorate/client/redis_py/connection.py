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
from quorate.client.core.pipelines.steps import Step, StepResult, Steps, Words
from quorate.client.redis_py.errors import for_redis_py
from quorate.client.redis_py.pools import cluster_of
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us

SOCKET_TIMEOUT_S = 5.0
"""Replaces a `socket_timeout` of None, with which a call would wait for a frozen node forever."""
PROBE_TIMEOUT_S = 1.0
"""The time in which a silent node must confirm, on a second link, that it is only busy."""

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
    """

    def __init__(
        self,
        *,
        link_class: type[Any],
        retry_timeout: float | str | None,
        cluster_pin: ClusterPin,
        **options: Any,
    ) -> None:
        self._unconnected = link_class(**options)
        self._link_class = link_class
        self._options = options | _LINK_OPTIONS
        self._options["socket_timeout"] = options.get("socket_timeout") or SOCKET_TIMEOUT_S
        self._options.pop("retry_on_error", None)
        # Parsers other than hiredis take `LOADING` from a script for a failure of the link.
        self._options.pop("parser_class", None)
        self._link: Any = None
        self._link_pid = 0
        self._was_disconnected = False
        self._replies: deque[Any] = deque()
        timeout_us = None if retry_timeout is None else int(float(retry_timeout) * 1e6)
        self._cluster = cluster_of(options)
        self._state = ClientState(self._cluster, timeout_us, random.SystemRandom(), cluster_pin)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_unconnected"), name)

    @property
    def retry(self) -> _NoRetry:
        return _NoRetry()

    @retry.setter
    def retry(self, _: object) -> None:
        """Ignores `set_retry`."""

    @property
    def is_connected(self) -> bool:
        return self._link is not None and self._link_pid == os.getpid()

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

    def _new_link(self, address: str) -> Any:
        host, port = parse_address(address)
        self._link = link = self._link_class(**self._options | {"host": host, "port": port})
        self._link_pid = os.getpid()
        return link

    def _new_probe(self, link: Any) -> Any:
        """Returns a second link to the same node; see `client.core.clerk.probes`."""
        timeout_s = min(PROBE_TIMEOUT_S, self._options["socket_timeout"])
        timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), timeout_s)
        return self._link_class(**self._options | timeouts | {"host": link.host, "port": link.port})

    def _present_link(self) -> Any:
        link = self._link
        if link is None:
            raise redis.ConnectionError("the pool has closed the connection")
        return link

    def _begin(self, commands: list[Words]) -> Steps[list[Any]]:
        # Not by `os.register_at_fork`: a server such as uWSGI forks without Python's hooks.
        self._cluster.enter_process(os.getpid())
        # Not in `disconnect`, which another thread may call in the middle of a transaction.
        if self._was_disconnected:
            self._was_disconnected = False
            self._replies.clear()
            self._state.drop_queue()
        return self._state.call(commands, monotonic_us(), is_linked=self.is_connected)

    def _advance(self, call: Steps[list[Any]], result: StepResult | None) -> Step | None:
        """Returns the next step of a call; None when it has its replies."""
        try:
            if result is None:
                return next(call)
            result.now = monotonic_us()
            return call.send(result)
        except StopIteration as end:
            self._replies += end.value
            return None
        except ClerkError as error:
            raise for_redis_py(error) from None

    def _next_reply(self, *, disable_decoding: bool) -> Any:
        if not self._replies:
            raise redis.ResponseError("no reply is due: quorate.Redis has no subscriptions")
        reply = self._replies.popleft()
        if isinstance(reply, Exception):
            raise for_redis_py(reply) if isinstance(reply, ClerkError) else reply
        encoder = self._unconnected.encoder
        if disable_decoding or not encoder.decode_responses:
            return reply
        return _decoded(reply, encoder.decode)


def _decoded(reply: Any, decode: Callable[[Any], Any]) -> Any:
    if isinstance(reply, list | set):
        return type(reply)(_decoded(each, decode) for each in reply)
    if isinstance(reply, dict):
        return {decode(key): _decoded(value, decode) for key, value in reply.items()}
    return decode(reply)
