"""Lets another process rebuild a pool from a copy of its options, as RQ does in two ways.

- The scheduler passes the copy to a new pool, with the class of the connections.
- `SpawnWorker` writes `redis.Redis(**{copy!r})` into the source of a new process. That constructor
  refuses Quorate's options, and would make plain connections.

So in a copy, Quorate's options are packed into `connection_pool`, which that constructor takes. Its
`repr` is an expression that makes the pool. Like the rest of the copy, it has the password.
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
        # The other values are the state of redis-py's pool, such as locks.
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
    """Returns the options of which these may be a copy, with the changes made to the copy."""
    if not isinstance(packed := options.get("connection_pool"), _PackedOptions):
        return options
    return packed | {name: value for name, value in options.items() if value is not packed}
