"""A replacement for the `redis` module in which each call on a `Redis` client takes effect once."""

from importlib import import_module
from typing import Any

from quorate import asyncio
from quorate.client.redis_py.blocking import BlockingConnectionPool, Redis
from quorate.client.redis_py.blocking_connection import ConnectionPool
from quorate.client.redis_py.names import attribute_of

__all__ = [
    "BlockingConnectionPool",
    "ConnectionPool",
    "Redis",
    "StrictRedis",
    "asyncio",
    "from_url",
]

StrictRedis = Redis
from_url = Redis.from_url


def __getattr__(name: str) -> Any:  # noqa: ANN401 - any name of redis-py
    return attribute_of(import_module("redis"), name)
