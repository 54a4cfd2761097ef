"""`quorate.asyncio.Redis` and its pools."""

from typing import Any, Self, cast

import redis.asyncio

from quorate.client.redis_py.async_connection import AsyncOnceConnection
from quorate.client.redis_py.coordination import AsyncCoordination
from quorate.client.redis_py.pools import (
    RETRY_TIMEOUT_S,
    OncePool,
    adopt,
    split_url,
    take_clerk,
    with_library,
)


class ConnectionPool(OncePool, redis.asyncio.ConnectionPool):
    """`redis.asyncio.ConnectionPool` for a Quorate cluster."""

    _connection_type = AsyncOnceConnection

    async def aclose(self) -> None:
        """Disconnects, releases the fenced locks of its clients, and closes their feeds."""
        await _close_clerk(self)
        await getattr(super(), "aclose", self.disconnect)()  # redis-py 5.0.0 has no `aclose`


class BlockingConnectionPool(ConnectionPool, redis.asyncio.BlockingConnectionPool):
    """`redis.asyncio.BlockingConnectionPool` for a Quorate cluster."""


class Redis(redis.asyncio.Redis, AsyncCoordination):  # type: ignore[misc]  # redis-py's bases disagree
    """`redis.asyncio.Redis` for a Quorate cluster; see `quorate.Redis`."""

    def __init__(self, *, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any) -> None:
        options.setdefault("ssl_check_hostname", True)  # redis-py 5 would pass False to the pool
        super().__init__(**with_library(options))
        adopt(self.connection_pool, AsyncOnceConnection, retry_timeout)
        if type(self.connection_pool) is redis.asyncio.ConnectionPool:
            self.connection_pool.__class__ = ConnectionPool  # for `isinstance`

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        """As in redis-py. Closing the pool also releases its fenced locks and closes its feeds."""
        if close_connection_pool or (
            close_connection_pool is None and self.auto_close_connection_pool
        ):
            await _close_clerk(self.connection_pool)
        await getattr(super(), "aclose", super().close)(close_connection_pool)

    if not hasattr(redis.asyncio.Redis, "aclose"):
        close = aclose

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, *arguments, **options | hosts))


async def _close_clerk(pool: object) -> None:
    if (clerk := take_clerk(pool)) is not None:
        await clerk.close()
