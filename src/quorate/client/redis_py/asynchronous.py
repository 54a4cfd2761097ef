"""`quorate.asyncio.Redis` and its pools."""

from typing import Any, Self, cast

import redis.asyncio

from quorate.client.redis_py.async_connection import AsyncOnceConnection
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, OncePool, adopt, split_url


class ConnectionPool(OncePool, redis.asyncio.ConnectionPool):
    """`redis.asyncio.ConnectionPool` for a Quorate cluster."""

    _connection_type = AsyncOnceConnection


class BlockingConnectionPool(ConnectionPool, redis.asyncio.BlockingConnectionPool):
    """`redis.asyncio.BlockingConnectionPool` for a Quorate cluster."""


class Redis(redis.asyncio.Redis):
    """`redis.asyncio.Redis` for a Quorate cluster; see `quorate.Redis`."""

    def __init__(self, *, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any) -> None:
        super().__init__(**options)
        adopt(self.connection_pool, AsyncOnceConnection, retry_timeout)
        if type(self.connection_pool) is redis.asyncio.ConnectionPool:
            self.connection_pool.__class__ = ConnectionPool  # for `isinstance`

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, *arguments, **options | hosts))
