"""`quorate.Redis` and its pools."""

from typing import Any, Self, cast

import redis

from quorate.client.redis_py.blocking_connection import (
    BlockingOnceConnection,
    ConnectionPool,
    close_clerk,
)
from quorate.client.redis_py.coordination import Coordination
from quorate.client.redis_py.pools import (
    RETRY_TIMEOUT_S,
    adopt,
    split_url,
    take_clerk,
    with_library,
)

# host, port, db and password; a later positional argument may name the library
_USUAL_ARGUMENTS = 4


class BlockingConnectionPool(ConnectionPool, redis.BlockingConnectionPool):
    """A `redis.BlockingConnectionPool` that makes even plain clients work like `quorate.Redis`."""


class Redis(redis.Redis, Coordination):
    """`redis.Redis` for a Quorate cluster: each call takes effect once, whichever node fails.

    Args:
        arguments: as in redis-py. `host` may list several nodes, as in `"db1:7001,db2:7001"`.
        retry_timeout: how many seconds a call retries while the cluster is unavailable; None for no
            limit. After that, the call raises `NotExecutedError` or `OutcomeUnknownError`.
        options: as in redis-py, except that its retry options have no effect.
    """

    def __init__(
        self, *arguments: Any, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any
    ) -> None:
        self._retry_timeout = retry_timeout
        # Since 5.0.1, redis-py sets this itself.
        self.auto_close_connection_pool = options.get("connection_pool") is None
        if len(arguments) <= _USUAL_ARGUMENTS:
            options = with_library(options)
        options.setdefault("ssl_check_hostname", True)  # redis-py 5 would pass False to the pool
        super().__init__(*arguments, **options)

    def __setattr__(self, name: str, value: Any) -> None:
        # Adopt the pool now, because redis-py's `__init__` may take a connection from it next.
        if name == "connection_pool":
            adopt(value, BlockingOnceConnection, self._retry_timeout)
            if type(value) is redis.ConnectionPool:
                value.__class__ = ConnectionPool  # for `isinstance` with `quorate.redis`
        super().__setattr__(name, value)

    def close(self) -> None:
        """As in redis-py. Closing the pool also releases its fenced locks and closes its feeds."""
        if self._owns_pool:
            close_clerk(self.connection_pool)
        super().close()

    def __del__(self) -> None:
        if self._owns_pool:
            # Do not close the Clerk: the application may still be using a lock or a mirror.
            take_clerk(self.connection_pool)
        super().__del__()  # type: ignore[no-untyped-call]

    @property
    def _owns_pool(self) -> bool:
        state = vars(self)  # `__init__` may have failed
        return "connection_pool" in state and bool(state.get("auto_close_connection_pool"))

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        client = cast("Self", super().from_url(url, *arguments, **options | hosts))
        client.auto_close_connection_pool = True
        return client
