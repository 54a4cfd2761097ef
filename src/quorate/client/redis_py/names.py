"""Looks up the names that `quorate.redis` and `quorate.asyncio` re-export from redis-py."""

from types import ModuleType
from typing import Any

_PLAIN_CLIENTS = frozenset({"RedisCluster", "Sentinel", "cluster", "sentinel"})


def attribute_of(module: ModuleType, name: str) -> Any:
    """Returns an attribute of a module of redis-py, or raises `AttributeError`."""
    if name in _PLAIN_CLIENTS:
        raise AttributeError(
            f"{module.__name__}.{name} may execute a write twice: use Redis with the addresses of "
            "nodes, as in host='db1:7001,db2:7001'"
        )
    if name == "__path__":  # exposing it would make Python import redis-py's modules again
        raise AttributeError(name)
    return getattr(module, name)
