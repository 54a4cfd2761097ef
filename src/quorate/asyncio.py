"""`Redis` takes the place of `redis.asyncio.Redis`: each call takes effect once."""

from quorate.runtime.redis_py.asynchronous import Redis

__all__ = ["Redis"]
