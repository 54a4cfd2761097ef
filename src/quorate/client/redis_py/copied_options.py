"""Lets another process rebuild a connection pool from a copy of the pool's options.

RQ does this in two ways:

- Its scheduler passes the copy and the connection class to a new pool.
- `SpawnWorker` writes `redis.Redis(**{copy!r})` into the source code of a new process. That
  constructor rejects Quorate's options, and would create plain connections.

A copy therefore packs Quorate's options into the `connection_pool` entry, which the constructor
accepts. The `repr` of that entry is an expression that creates the pool. Like the rest of the copy,
it contains the password.
"""

import pickle
from functools import partial
from typing import Any

import redis

_PACKED = (
    "cluster_pin",
    "link_class",
    "link_timeout",
    "retry_timeout",
    "ssl_exclude_verify_flags",
    "ssl_include_verify_flags",
)
_LITERALS: tuple[type, ...] = (str, bytes, int, float, dict, type(None))


class PoolOptions(dict[str, Any]):
    """The `connection_kwargs` of a blocking pool."""

    def __init__(self, options: dict[str, Any], connection_class: type[Any]) -> None:
        super().__init__(unpacked(options))
        self._connection_class = connection_class

    def copy(self) -> dict[str, Any]:
        options = dict(self)
        own = {name: options.pop(name) for name in _PACKED if name in options}
        # Keep only literals. The other values are internal state of redis-py's pool, such as locks.
        plain = {name: self[name] for name in options if isinstance(options[name], _LITERALS)}
        new_pool = partial(redis.ConnectionPool, self._connection_class, **plain, **own)
        return options | {"connection_pool": _PackedOptions(own, new_pool)}


class _PackedOptions(dict[str, Any]):
    def __init__(self, options: dict[str, Any], new_pool: partial[redis.ConnectionPool]) -> None:
        super().__init__(options)
        self._new_pool = new_pool

    def __repr__(self) -> str:
        return f"__import__('pickle').loads({pickle.dumps(self._new_pool)!r})()"


def unpacked(options: dict[str, Any]) -> dict[str, Any]:
    """Unpacks options that may come from `PoolOptions.copy`, keeping changes made to the copy."""
    if not isinstance(packed := options.get("connection_pool"), _PackedOptions):
        return options
    return packed | {name: value for name, value in options.items() if value is not packed}
