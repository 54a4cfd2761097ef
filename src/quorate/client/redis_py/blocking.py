"""`quorate.Redis` and its pools."""

from typing import Any, Self, cast

import redis

from quorate.client.redis_py.blocking_connection import BlockingOnceConnection
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, OncePool, adopt, split_url


class ConnectionPool(OncePool, redis.ConnectionPool):
    """`redis.ConnectionPool` whose clients, also plain ones, work like `quorate.Redis`."""

    _connection_type = BlockingOnceConnection


class BlockingConnectionPool(ConnectionPool, redis.BlockingConnectionPool):
    """`redis.BlockingConnectionPool` whose clients, also plain ones, work like `quorate.Redis`."""


class Redis(redis.Redis):
    """`redis.Redis` for a Quorate cluster: each call takes effect once, whichever node fails.

    Args:
        arguments: as in redis-py. `host` may be a list, as in `"db1:7001,db2:7001"`.
        retry_timeout: how many seconds a call keeps trying while no node serves; None for no limit.
            Then it raises `NotExecutedError` or `OutcomeUnknownError`.
        options: as in redis-py, whose retry options have no effect here.
    """

    def __init__(
        self, *arguments: Any, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any
    ) -> None:
        self._retry_timeout = retry_timeout
        super().__init__(*arguments, **options)

    def __setattr__(self, name: str, value: Any) -> None:
        if name == "connection_pool":  # `__init__` of redis-py may take a connection right after
            adopt(value, BlockingOnceConnection, self._retry_timeout)
            if type(value) is redis.ConnectionPool:
                value.__class__ = ConnectionPool  # for `isinstance` with `quorate.redis`
        super().__setattr__(name, value)

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, *arguments, **options | hosts))
